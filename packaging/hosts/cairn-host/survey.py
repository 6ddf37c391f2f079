"""Runs a step on other hosts. They have no logins on each other, so each cairn-upkeep takes the request from etcd."""

from __future__ import annotations

import json
from collections.abc import Callable

import etcd
from machine import Failure, Machine, Peer, wait

REQUESTS = "/cairn/survey/request/"
RESPONSES = "/cairn/survey/response/"
RESPONSE_SECONDS = 40


def respond(machine: Machine, name: str, check: Callable[[Machine, int], None]) -> None:
    request, key = etcd.entry(machine, REQUESTS + name), f"{RESPONSES}{name}/{machine.own.name}"
    if request is None or json.loads(etcd.get(machine, key) or "{}").get("revision") == request.revision:
        return
    response: dict[str, object] = {"revision": request.revision, "argument": int(request.value), "error": None}
    try:
        check(machine, int(request.value))
    except (Failure, OSError) as error:
        response["error"] = str(error)
    etcd.transaction(machine, [], [etcd.put(key, json.dumps(response))])


def require(machine: Machine, name: str, argument: int, hosts: list[Peer]) -> None:
    """Fails unless the check passes on each host after this call. Several hosts may send the same request at once."""
    revision = int(etcd.post(machine, "kv/txn", {"success": [etcd.put(REQUESTS + name, str(argument))]})["header"]["revision"])
    errors: dict[str, str | None] = {}

    def collect() -> None:
        for host in (host for host in hosts if host.name not in errors):
            response = json.loads(etcd.get(machine, f"{RESPONSES}{name}/{host.name}") or "{}")
            if response.get("revision", 0) >= revision and response["argument"] == argument:
                errors[host.name] = response["error"]
        if silent := [host.name for host in hosts if host.name not in errors]:
            raise Failure(f"no response from {', '.join(silent)}. Each host must be running, with the files of this release")

    wait(collect, RESPONSE_SECONDS, is_quiet=True)
    if any(errors.values()):
        raise Failure("\n".join(f"{host}: {error}" for host, error in sorted(errors.items()) if error))
