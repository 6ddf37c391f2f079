"""Patroni's pre_promote script. It refuses a member that does not hold the leader lock, or that is behind another standby.

An early failover deletes the leader key, and leaves its lease. A Patroni that has missed the deletion renews that lease, and
would promote its server again. The server then has the new primary's timeline number, and Patroni never rewinds it (ADR 31).

Patroni compares no positions in a switchover that names its candidate, and then rewinds the servers that have more (ADR 79).

Usage: holds_lock.py ETCD_URL LEADER_KEY MEMBER [CA_FILE CERTIFICATE_FILE KEY_FILE]
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import ssl
import sys
import threading
import time
from http.client import HTTPException
from typing import Any
from urllib.request import HTTPSHandler, OpenerDirector, ProxyHandler, build_opener

FAILURES = (OSError, HTTPException, ValueError)
TIMEOUT_SECONDS = 3
# In a switchover, the old primary's last WAL may still be on its way.
CATCH_UP_SECONDS = 1
LOG_SECONDS = 0.5


def log(message: str) -> None:
    """A broken log must neither hold up the promotion nor change the exit status."""

    def write() -> None:
        with contextlib.suppress(OSError):
            os.write(2, f"{message}\n".encode(errors="replace"))

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    writer.join(LOG_SECONDS)


def opener(tls: list[str]) -> OpenerDirector:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if tls:
        context.load_verify_locations(tls[0])
        context.load_cert_chain(tls[1], tls[2])
    return build_opener(ProxyHandler({}), HTTPSHandler(context=context))


def request(client: OpenerDirector, url: str, body: bytes | None = None) -> Any:
    with client.open(url, body, TIMEOUT_SECONDS) as response:
        return json.load(response)


def read_keys(client: OpenerDirector, url: str, folder: str) -> dict[str, str]:
    """A linearizable read of Patroni's keys. "0" is the character after "/"."""
    query = {name: base64.b64encode(f"{folder}{end}".encode()).decode() for name, end in [("key", "/"), ("range_end", "0")]}
    keys = {}
    for row in request(client, f"{url}/v3/kv/range", json.dumps(query).encode()).get("kvs", []):
        keys[base64.b64decode(row["key"]).decode()[len(folder) + 1 :]] = base64.b64decode(row.get("value", "")).decode()
    return keys


def position(status: dict[str, Any]) -> int:
    return max(int(status.get("xlog", {}).get(name) or 0) for name in ("received_location", "replayed_location"))


def is_ahead(other: dict[str, Any], own: dict[str, Any]) -> bool:
    """A higher position on an earlier timeline is WAL that a failover has discarded."""
    return position(other) > position(own) > 0 and (other.get("timeline") or 0) >= (own.get("timeline") or 0)


def standby_ahead(client: OpenerDirector, keys: dict[str, str], member: str) -> str | None:
    """The old primary may be lost, and a standby has all that it acknowledged. Every other member counts, because
    Patroni drops a standby from its quorum without waiting for the other to catch up."""

    def status(name: str) -> Any:
        url = json.loads(keys.get(f"members/{name}") or "{}").get("api_url")
        try:
            return request(client, url) if url else {}
        except FAILURES as error:
            log(f"Cannot compare the WAL position of {name}: {error}")
            return {}

    members = {key.removeprefix("members/") for key in keys if key.startswith("members/")}
    for name in sorted(members - {member, json.loads(keys.get("sync") or "{}").get("leader")}):
        other = status(name)
        deadline = time.monotonic() + CATCH_UP_SECONDS
        while not other.get("tags", {}).get("nofailover") and is_ahead(other, status(member)):
            if time.monotonic() > deadline:
                return name
            time.sleep(0.1)
    return None


def objection(client: OpenerDirector, url: str, key: str, member: str) -> str | None:
    folder, _, name = key.rpartition("/")
    keys = read_keys(client, url, folder)
    # During a pause, an administrator chooses the primary.
    if keys.get(name) == member and not json.loads(keys.get("config") or "{}").get("pause"):
        if ahead := standby_ahead(client, keys, member):
            return f"{ahead} has more WAL"
        # The comparison can take seconds.
        keys = read_keys(client, url, folder)
    return None if keys.get(name) == member else f"{keys.get(name) or 'no member'} holds the leader lock"


def main(url: str, key: str, member: str, *tls: str) -> int:
    try:
        reason = objection(opener(list(tls)), url, key, member)
    except FAILURES as error:
        # The gateways check the lock and the winner themselves, and a wrong refusal costs the service.
        log(f"Cannot read the leader lock, so the promotion proceeds: {error}")
        return 0
    if reason:
        log(f"{member} is not promoted, because {reason}.")
    return int(reason is not None)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
