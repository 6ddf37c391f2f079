"""What the other commands need to know of the promotion gate (ADR 108). The service cairn-promotion-gate maintains its record."""

from __future__ import annotations

import contextlib
import json
from typing import Any

import etcd
from machine import ETC, Failure, Machine, is_primary, suggested


def record(machine: Machine) -> dict[str, Any] | None:
    """`None` while the gate has no record, and so permits no primary."""
    text = etcd.get(machine, etcd.APPROVAL)
    try:
        return None if text is None else dict(json.loads(text))
    except (TypeError, ValueError):
        raise Failure(f"the promotion gate's record is unreadable. See: {suggested('catalog status')}") from None


def check_other_primary(machine: Machine) -> None:
    """Fails unless the gate lets this host copy another host's primary."""
    found = record(machine)
    approved = found and (str(found["system"]), found["approved"]["server"], found["approved"]["timeline"])
    for host in machine.other_first_hosts:
        member = machine.member(host)
        if is_primary(member) and (member.get("database_system_identifier"), host.name, member.get("timeline")) == approved:
            return
    raise Failure(f"no other zone has the primary that the promotion gate has approved. See: {suggested('catalog status')}")


def check_none_is_excluded(machine: Machine) -> None:
    """For a command that deletes the record and may keep the data directories. An excluded one can have another history."""
    if excluded := [name for name in (record(machine) or {}).get("excluded", []) if name]:
        raise Failure(f"the promotion gate has yet to copy the database to {' and '.join(excluded)}. Wait for that")


def check_is_enabled(machine: Machine) -> None:
    is_disabled = False
    # A new cluster has no etcd yet.
    with contextlib.suppress(Failure):
        is_disabled = machine.own.database is not None and etcd.get(machine, etcd.APPROVAL_OFF) is not None
    if is_disabled:
        enable = f"sudo cairn promotion-gate enable {ETC / 'patroni'}"
        raise Failure(f"the promotion gate is disabled, so the gateways of this release would serve nothing. Run: {enable}")
