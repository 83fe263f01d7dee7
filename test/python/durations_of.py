"""Reads a JSON list of strings from standard input, and prints their milliseconds or null. See durations.long.ts."""

import json
import sys

from leasehold import InvalidArgumentError
from leasehold._config.checks import check_seconds


def milliseconds(text):
    try:
        return round(check_seconds(text, "it") * 1000)
    except InvalidArgumentError:
        return None


print(json.dumps([milliseconds(text) for text in json.load(sys.stdin)]))
