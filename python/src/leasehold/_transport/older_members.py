"""Infers the facts for which older members have no field. `protocol/vectors/messages.json` has their wording."""

from __future__ import annotations

import re
from typing import Any

from ..errors import LeaseholdError

_NEVER_ADMITTED = re.compile(r"a cost of (\d+) can never be admitted: .* admits (\d+) at once")
_NO_ALLOWANCES = re.compile(r'unknown field: .*"(allowances|timeZone)"')


def facts_in(code: str | None, detail: str) -> dict[str, Any]:
    """The fields that a problem document has since 0.7.0."""
    if never := _NEVER_ADMITTED.search(detail):
        return {"cost": int(never[1]), "costMax": int(never[2])}
    header = {"INVALID_ARGUMENT": "Idempotency-Key", "UPGRADE_PENDING": "Leasehold-Sequence"}.get(code or "")
    return {"header": header} if header and header in detail else {}


def is_unknown(name: str, detail: str) -> bool:
    """Whether the detail of an INVALID_ARGUMENT lists this field or query parameter as unknown."""
    kind, _, names = detail.partition(": ")
    return kind in ("unknown field", "unknown query parameter") and f'"{name}"' in names


def lacks_allowances(error: LeaseholdError) -> bool:
    """Whether the member is older than 0.4.0."""
    return _NO_ALLOWANCES.search(str(error)) is not None


def lacks_waiting_takes(error: LeaseholdError) -> bool:
    return error.code == "INVALID_ARGUMENT" and "waitMs" in str(error)


def infer_backoff_cause(failures: int, backoff_ms: int) -> str:
    """A member of 0.6.0 sends no cause. Only hanging calls make a backoff longer than that release's after errors."""
    after_errors_ms = min(30_000, 250 << min(failures - 1, 16)) if failures else 0
    return "hangs" if backoff_ms > after_errors_ms else "errors"
