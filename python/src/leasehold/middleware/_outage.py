"""What the middleware does with a request whose take has failed. It implements `protocol/vectors/outage.json`."""

from __future__ import annotations

from typing import Literal

from .._transport.call import OUTAGE
from ._options import RateLimitOptions

Policy = Literal["unknown", "deny", "allow", "allow_in_outage"]
"""The quota as last seen. A shadow quota allows only in an outage, as does one that is known only from its takes."""

FORBIDDEN = {"FORBIDDEN", "UNAUTHENTICATED"}
# Failing open on these would disable the limit for good, or let a flood of requests disable it.
_NEVER_ALLOWED = {"CLOSED", "WRONG_CLUSTER", "LIMIT_REACHED"}


def choice_for(code: str, options: RateLimitOptions, policy: Policy) -> Literal["error", "deny", "allow"]:
    if code in ("INVALID_ARGUMENT", "TOO_LARGE"):
        return "error"
    if code in _NEVER_ALLOWED:
        return "deny"
    if code == "QUOTA_NOT_FOUND":
        return options["when_missing"]
    if code in FORBIDDEN and options["when_forbidden"] is not None:
        return options["when_forbidden"]
    if options["when_unavailable"] is not None:
        return options["when_unavailable"]
    return "allow" if policy == "allow" or (policy == "allow_in_outage" and code in OUTAGE) else "deny"
