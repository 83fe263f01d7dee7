"""Updates of quotas and pools, which change only what they name. A member merges them into the stored settings."""

import uuid
from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict, get_args

from ._config.checks import Duration, check_name, check_seconds, missing_unit, path_of
from ._quotas.takes import Key, check_integer, check_key
from ._transport.call import Call
from ._transport.transport import Transport
from .errors import InvalidArgumentError, LeaseholdError
from .limits import Period
from .quota_settings import (
    DURATIONS,
    Plan,
    ScalarSettings,
    check_fields,
    check_mapping,
    check_texts,
    error_with_options,
    field_of,
    parse_allowance,
    parse_rate,
    scalar_fields,
)


class PlanUpdate(Plan, total=False):
    """Each rate or allowance replaces the one with the same period, or is added. A custom burst is kept if omitted."""

    remove_rates: str | Sequence[str]
    """The periods of the rates to remove, such as "m" or "10s"."""
    remove_allowances: Period | Sequence[Period]
    """The periods of the allowances to remove, such as "day"."""


class QuotaUpdate(PlanUpdate, ScalarSettings, total=False):
    """The keyword arguments of `Client.update_quota`."""

    plans: Mapping[str, PlanUpdate | None]
    """Changes or adds these plans. None removes one."""
    keys: Mapping[Key, str | None]
    """Changes or adds the overrides of these keys. None removes one."""


class PoolUpdate(TypedDict, total=False):
    """The keyword arguments of `Client.update_pool`."""

    shard_size: int
    """The number of workers in each tenant's shard."""
    pool_class: Literal["stateless", "isolated"]
    """Stateless shards are computed. Isolated shards are stored, and their overlap is limited."""
    overlap_max: int | None
    """Isolated pools only: the most workers that two tenants share."""
    workers_max: int
    """The most workers in the pool."""
    worker_bytes_max: int
    """The longest ID of a worker, in bytes."""
    replacements_max: int
    """The most workers of one tenant that are replaced in an hour."""
    forget: Duration
    """How long a worker may be down before it is replaced."""
    settle: Duration
    """The interval at which new workers enter the pool, as one batch."""
    lookback: Duration
    """How far back a lookup can include a tenant's former workers."""
    meta_bytes_max: int
    """The longest `meta` of a worker, in bytes."""
    sized_tenants_max: int
    """Stateless pools only: the most tenants with a stored shard size."""


async def update_quota(transport: Transport, name: str, if_version: int | None, update: QuotaUpdate) -> int:
    given = check_fields(update, QuotaUpdate, "an update of a quota")
    body = _limits_of(given)
    body.update(scalar_fields(given), strict=True)
    body["keys"] = [[check_key(key), quota] for key, quota in check_mapping(given.get("keys", {}), "keys").items()]
    body["plans"] = {
        check_name(plan, "a plan name"): None
        if one is None
        else _limits_of(check_fields(one, PlanUpdate, f"plan {plan}"))
        for plan, one in check_mapping(given.get("plans", {}), "plans").items()
    }
    return await _patch(transport, path_of("quotas", check_name(name)), body, if_version, QuotaUpdate)


async def update_pool(transport: Transport, name: str, if_version: int | None, update: PoolUpdate) -> int:
    body: dict[str, Any] = {}
    for option, value in check_fields(update, PoolUpdate, "an update of a pool").items():
        body[field_of(option)] = round(check_seconds(value, option, 0, 2**31) * 1000) if option in DURATIONS else value
    return await _patch(transport, path_of("pools", check_name(name)), body, if_version, PoolUpdate)


def _limits_of(update: Mapping[str, Any]) -> dict[str, Any]:
    parsers = (
        ("rates", _parse_rate_update),
        ("allowances", parse_allowance),
        ("remove_rates", _check_time),
        ("remove_allowances", _check_period),
    )
    return {
        field_of(option): [parse(text) for text in check_texts(update[option], option)]
        for option, parse in parsers
        if option in update
    }


def _parse_rate_update(text: str) -> dict[str, int]:
    """Omits the burst unless the text has one, so that a custom burst is kept."""
    return {field: value for field, value in parse_rate(text).items() if field != "burst" or ":" in text}


def _check_time(text: str) -> str:
    if problem := missing_unit(text):
        raise InvalidArgumentError(f"remove_rates {problem}")
    return text


def _check_period(text: str) -> str:
    if text not in get_args(Period):
        raise InvalidArgumentError(f"remove_allowances takes minute, hour, day, week or month; got {text!r:.80}")
    return text


async def _patch(transport: Transport, path: str, body: dict[str, Any], if_version: int | None, kind: type) -> int:
    if if_version is not None:  # In the body, because a proxy may remove If-Match.
        body["ifVersion"] = check_integer(if_version, "if_version", 0, 2**53 - 1)
    headers = {"Idempotency-Key": uuid.uuid4().hex}
    call = Call("PATCH", path, body, headers, expect=("version",), optional_route=True, logged=True)
    call.keeps_none = True
    try:
        reply = await transport.send(call)
    except LeaseholdError as error:
        if error.code in ("UNREACHABLE", "OUTCOME_UNKNOWN"):  # Some proxies refuse by closing the connection.
            error.add_note(f"If other calls work, check that every proxy allows PATCH {path}")
        raise
    if reply.code is None:
        return int(reply.body["version"])
    detail = str(reply.body.get("detail"))
    if reply.code in ("ROUTE_NOT_FOUND", "METHOD_NOT_ALLOWED"):
        reply.body["detail"] = (
            f"PATCH {path}: {detail}. Every proxy must allow this route, and the members must have it"
        )
    raise error_with_options(reply, kind)
