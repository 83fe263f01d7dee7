"""Reads quotas, with their settings in the form that `set_quota` takes."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, cast

from ._config.checks import path_of
from ._transport.call import Call
from ._transport.transport import Transport
from .quota_settings import Plan, QuotaSettings, ScalarSettings, field_of, format_rate


@dataclass(frozen=True)
class QuotaInfo:
    """A quota as of the read."""

    name: str
    """The quota's name."""
    version: int
    """It changes with the settings. `Client.update_quota` takes it as `if_version`."""
    settings: QuotaSettings
    """Its settings, which `client.set_quota(name, **info.settings)` stores unchanged.

    Rates and allowances are lists. It has `total` only if the quota has one.
    """
    paused_for: float
    """The seconds until its pause ends, or 0."""
    available: int
    """The tokens left in its emptiest rate. 0 for a per-key quota."""
    outstanding: int
    """The tokens that members and Node.js clients have prefetched, and not yet reported as spent."""


async def get_quota(transport: Transport, name: str) -> QuotaInfo | None:
    reply = await transport.send(Call("GET", path_of("quotas", name), expect=("version",)))
    if reply.code == "QUOTA_NOT_FOUND":
        return None
    if reply.code is not None:
        raise reply.error()
    return quota_info_of(reply.body)


def quota_info_of(body: Mapping[str, Any]) -> QuotaInfo:
    settings: dict[str, Any] = {**_limits_of(body), "time_zone": "UTC"}
    settings.update((name, body[field]) for name in ScalarSettings.__annotations__ if (field := field_of(name)) in body)
    settings["plans"] = {name: _limits_of(plan) for name, plan in body.get("plans", {}).items()}
    settings["keys"] = dict(body["keys"])
    return QuotaInfo(
        name=body["name"],
        version=body["version"],
        settings=cast(QuotaSettings, settings),
        paused_for=body.get("pausedMs", 0) / 1000,
        available=body["available"],
        outstanding=body["outstanding"],
    )


def _limits_of(spec: Mapping[str, Any]) -> Plan:
    return {
        "rates": [format_rate(one) for one in spec.get("bandwidths", ())],
        "allowances": [f"{one['tokens']}/{one['per']}" for one in spec.get("allowances", ())],
    }
