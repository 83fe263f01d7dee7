"""Verifies an exported history as the specification describes, with no code of Leasehold and no MessagePack library.

Usage: hash_chain.py PAGE HISTORY. The constant bytes and the list of fields are read from that page.
"""

import hashlib
import json
import re
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path


def hex_in(section: str, row: str) -> list[bytes]:
    """The bytes that the line which starts with `row` quotes."""
    line = next(line for line in section.splitlines() if line.startswith(row))
    return [bytes.fromhex(text) for text in re.findall(r"`([0-9a-f ]+)`", line)]


def smallest(heads: list[bytes], number: int) -> bytes:
    head, size = next(form for form in zip(heads, (1, 2, 4, 8), strict=False) if number < 256 ** form[1])
    return head + number.to_bytes(size, "big")


def encode(section: str, value: str | int | None) -> bytes:
    if value is None or isinstance(value, bool):
        return hex_in(section, "| null, false, true")[(None, False, True).index(value)]
    if isinstance(value, int):
        return bytes([value]) if value < 128 else smallest(hex_in(section, "| a larger integer"), value)
    text = value.encode()
    if len(text) < 32:
        return bytes([hex_in(section, "| a string shorter than 32")[0][0] + len(text)]) + text
    return smallest(hex_in(section, "| a longer string"), len(text)) + text


def verify(reference: Path, history: Path) -> str:
    section = reference.read_text().split("## The hash chain\n")[1].split("\n#")[0]
    fields = re.findall(r"`(\w+)`", next(line for line in section.splitlines() if line.startswith("3. ")))
    previous, count = bytes(32), 0
    for line in history.read_bytes().splitlines():
        event, count = json.loads(line), count + 1
        since_epoch = datetime.fromisoformat(event["at"]) - datetime.fromtimestamp(0, UTC)
        event["at"] = since_epoch // timedelta(milliseconds=1)
        values = b"".join(encode(section, event[field]) for field in fields)
        digest = hashlib.sha256(previous + hex_in(section, "2. ")[0] + values).digest()
        if (event["seq"], event["previousHash"], event["hash"]) != (count, previous.hex(), digest.hex()):
            return f"broken at {count}"
        previous = digest
    return f"verified {count}:{previous.hex()}"


print(verify(Path(sys.argv[1]), Path(sys.argv[2])))
