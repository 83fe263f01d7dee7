"""Creates a quota or replaces its settings. Rates and allowances have the short forms of the command line."""

import math
import re
import uuid
from collections.abc import Mapping, Sequence
from fractions import Fraction
from functools import cache
from typing import Any, Literal, TypedDict, get_args

from ._config.checks import check_name, missing_unit, path_of
from ._config.plain import plain
from ._quotas.refusals import word_refusal
from ._quotas.takes import Key, check_key
from ._transport.call import Call, Reply
from ._transport.transport import Transport
from .errors import InvalidArgumentError, LeaseholdError
from .limits import Period


class Plan(TypedDict, total=False):
    """The limits for a key: at least one rate or allowance. A plan replaces both kinds of the quota's own."""

    rates: str | Sequence[str]
    """Up to four, as TOKENS/TIME or TOKENS/TIME:BURST, such as "60/m" or "1000/12h:50".

    On a quota with rates, a new plan must state its own, or `[]` for none.
    """
    allowances: str | Sequence[str]
    """Per-key quotas only: TOKENS/PERIOD, such as "1000/month", for a calendar minute, hour, day, week or month.

    On a quota with allowances, a new plan must state its own, or `[]` for none.
    """


class ScalarSettings(TypedDict, total=False):
    """The settings of a quota that are sent as they are given."""

    per_key: bool
    """Whether each key, such as a customer or an address, has its own bucket. The default is False."""
    time_zone: str
    """The IANA time zone in which the windows of allowances start. Default for a new quota: "UTC"."""
    shadow: bool
    """If true, the quota counts usage, but never denies a take."""
    when_unavailable: Literal["allow", "deny"]
    """What happens to a take that the cluster cannot decide. The default is "deny"."""
    parent: str | None
    """A quota to which every take is also charged.

    `Client.set_quota` must state the parent if the quota has one. None removes it.
    """
    weight: int
    """Its share of the parent's tokens relative to its siblings, when tokens are scarce. The default is 1."""
    guaranteed_percent: int
    """The percentage of the parent's tokens that this quota gets first. The default is 0."""
    borrow: bool
    """Whether it may use more of the parent than `guaranteed_percent`. The default is True."""
    initial: int | None
    """The tokens in the bucket when the quota is created. By default, the bucket is full."""
    total: str | None
    """Per-key quotas only: one rate that all keys share fairly, such as "1000/s", or "1000/s:500" with a burst of 500.

    The burst must be at least 10, and a take may cost at most a third of it. With a total, the quota needs no rates
    or allowances. Omitting it keeps the stored one, and None removes that.
    """


class QuotaSettings(Plan, ScalarSettings, total=False):
    """The keyword arguments of `Client.set_quota`. The quota's own `rates` and `allowances` are those of a `Plan`."""

    plans: Mapping[str, Plan]
    """Per-key quotas only: named limits, which a key can have instead of the quota's own."""
    keys: Mapping[Key, str]
    """Per-key quotas only: keys that take from another quota instead, each with that quota's name."""


DURATIONS = "forget", "settle", "lookback"
_RATE = re.compile(r"(\d{1,20})/([^:]{1,64})(?::(\d{1,20}))?", re.ASCII)
_UNIT_WORD = re.compile(r"(sec(ond)?|min(ute)?|hour|day)s?(?![a-z])")
_TIME_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h|d)", re.ASCII)
_UNIT_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_PERIODS = {
    **{one: one for one in get_args(Period)},
    **{"m": "minute", "min": "minute", "h": "hour", "d": "day", "w": "week", "mo": "month"},
}


async def set_quota(transport: Transport, name: str, settings: QuotaSettings) -> int:
    name = check_name(name)
    path, given = path_of("quotas", name), check_fields(settings, QuotaSettings, "a quota")
    body = _limit_of(given, "a quota") | {"strict": True}
    # None removes a total or a parent. For any other setting it means the default, which an omission selects.
    scalars = scalar_fields(given).items()
    body.update((field, one) for field, one in scalars if one is not None or field in ("total", "parent"))
    if keys := check_mapping(given.get("keys", {}), "keys"):
        body["keys"] = [[check_key(key), quota] for key, quota in keys.items()]
    if "plans" in given:
        body["plans"] = {
            plan: _limit_of(check_fields(limit, Plan, f"plan {plan}"), f"plan {plan}")
            for plan, limit in check_mapping(given["plans"], "plans").items()
        }
    headers = {"Idempotency-Key": uuid.uuid4().hex}
    call = Call("PUT", path, body, headers, expect=("version",), logged=True)
    call.keeps_none = True
    reply = await transport.send(call)
    if reply.code is not None:
        raise error_with_options(reply, QuotaSettings)
    return int(reply.body["version"])


def scalar_fields(given: Mapping[str, Any]) -> dict[str, Any]:
    """The `ScalarSettings` among `given`, with the HTTP API's names."""
    if (total := given.get("total")) is not None:
        if not isinstance(total, str) or total in ("", "none"):
            raise InvalidArgumentError(f'total must be one rate, such as "1000/s", or None; got {total!r:.80}')
        parse_rate(total)
    return {field_of(option): given[option] for option in ScalarSettings.__annotations__ if option in given}


def field_of(option: str) -> str:
    """The HTTP API's name for a setting."""
    if option in DURATIONS:
        return f"{option}Ms"
    return camel_case(option.removeprefix("pool_").replace("rates", "bandwidths"))


@cache
def camel_case(name: str) -> str:
    return re.sub(r"_(.)", lambda letter: letter[1].upper(), name)


def error_with_options(reply: Reply, kind: type) -> LeaseholdError:
    """The reply's error, which names the keyword arguments in `kind` instead of their fields."""
    options = {field_of(one): f"{one} (in ms)" if one in DURATIONS else one for one in kind.__annotations__}
    reply.body["detail"] = word_refusal(reply, options) or reply.body.get("detail")
    return reply.error()


def check_mapping(value: object, what: str) -> Mapping[Any, Any]:
    if not isinstance(value, Mapping):
        raise InvalidArgumentError(f"{what} must be a dict; got {value!r:.80}")
    return {plain(key): plain(one) for key, one in value.items()}


def check_fields(value: object, kind: type, what: str) -> Mapping[str, Any]:
    for field in (fields := check_mapping(value, what)):
        if field not in kind.__annotations__:
            raise InvalidArgumentError(f"{what} has no setting {field}; use one of {', '.join(kind.__annotations__)}")
    return fields


def _limit_of(given: Mapping[str, Any], what: str) -> dict[str, Any]:
    rates, allowances = (check_texts(given.get(field, ()), field) for field in ("rates", "allowances"))
    if not rates and not allowances and given.get("total") is None:
        raise InvalidArgumentError(f'{what} needs rates, such as "60/m", or allowances, such as "1000/month"')
    limit: dict[str, Any] = {}
    if "rates" in given:  # Otherwise the member refuses to remove stored ones.
        limit["bandwidths"] = [parse_rate(one) for one in rates]
    if "allowances" in given:  # Otherwise the member keeps the stored ones.
        limit["allowances"] = [parse_allowance(one) for one in allowances]
    return limit


def check_texts(value: object, what: str) -> Sequence[str]:
    texts = [value] if isinstance(value, str) else value
    if not isinstance(texts, Sequence) or not all(isinstance(one, str) for one in texts):
        raise InvalidArgumentError(f"{what} must be a string or a list of strings; got {value!r:.80}")
    return [plain(one) for one in texts]


def parse_rate(text: str) -> dict[str, int]:
    """The cluster checks the ranges."""
    if match := _RATE.fullmatch(text):
        if problem := missing_unit(match[2], f"{match[1]}/{{}}{text[match.end(2) :]}"):
            raise InvalidArgumentError(f"the rate {problem}")
        time = _UNIT_WORD.sub(lambda word: word[0][0], match[2] if match[2][0].isdigit() else f"1{match[2]}")
        parts = _TIME_PART.findall(time)
        if "".join(map("".join, parts)) == time:
            per_ms = sum(math.ceil(Fraction(number) * _UNIT_MS[unit]) for number, unit in parts)
            return {"tokens": int(match[1]), "perMs": per_ms, "burst": int(match[3] or match[1])}
    raise InvalidArgumentError(
        f'a rate must be TOKENS/TIME or TOKENS/TIME:BURST, such as "60/m" or "1000/12h:50"; got {text!r:.80}. '
        "For a calendar week or month, use an allowance"
    )


def format_rate(rate: Mapping[str, int]) -> str:
    """The inverse of `parse_rate`."""
    unit = next(unit for unit in ("d", "h", "m", "s", "ms") if rate["perMs"] % _UNIT_MS[unit] == 0)
    units = rate["perMs"] // _UNIT_MS[unit]
    burst = "" if rate["burst"] == rate["tokens"] else f":{rate['burst']}"
    return f"{rate['tokens']}/{'' if units == 1 else units}{unit}{burst}"


def parse_allowance(text: str) -> dict[str, Any]:
    if (match := re.fullmatch(r"([0-9]{1,20})/([a-z]+)", text)) and match[2] in _PERIODS:
        return {"tokens": int(match[1]), "per": _PERIODS[match[2]]}
    raise InvalidArgumentError(
        f'an allowance must be TOKENS/PERIOD with minute, hour, day, week or month, such as "1000/month"; '
        f"got {text!r:.80}"
    )
