"""The cluster's etcd, through its JSON API."""

from __future__ import annotations

import base64
import contextlib
import socket
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from machine import Failure, Machine, Peer, run, say, wait

CLIENT_PORT = 2379
PATRONI_KEYS = "/service/cairn/"
# The promotion gate's record, and the key that keeps the gate from creating one.
APPROVAL = PATRONI_KEYS + "cairn-approval"
APPROVAL_OFF = PATRONI_KEYS + "cairn-approval-off"
# Names the member that has the only copy of a new database. The gate lets it become the primary without a second server.
FIRST_PRIMARY = PATRONI_KEYS + "cairn-gate-first-primary"
DATA = Path("/var/lib/cairn-etcd")
JOIN_SETTING = Path("/etc/systemd/system/cairn-etcd.service.d/join.conf")


@dataclass(frozen=True)
class Entry:
    key: str
    value: str
    # The revision of its last change.
    revision: int


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def put(key: str, value: str) -> dict[str, Any]:
    return {"requestPut": {"key": encode(key), "value": encode(value)}}


def delete(key: str, end: str = "") -> dict[str, Any]:
    """Deletes a key, or the range from it up to `end`."""
    return {"requestDeleteRange": {"key": encode(key), "range_end": encode(end)}}


def holds(key: str, value: str | None) -> dict[str, Any]:
    """The condition that a key has this value, or is missing."""
    if value is None:
        return {"key": encode(key), "target": "CREATE", "createRevision": 0}
    return {"key": encode(key), "target": "VALUE", "value": encode(value)}


def is_unchanged(read: Entry) -> dict[str, Any]:
    return {"key": encode(read.key), "target": "MOD", "modRevision": read.revision}


def replace_cluster(system: str, *, first_primary: str | None = None, sync: str | None = None) -> list[dict[str, Any]]:
    """Makes Patroni forget all but its configuration. With the key `initialize`, a host without data creates no cluster.

    The promotion gate's record would permit no server of the other cluster. The gate creates a new one."""
    changes = [put(PATRONI_KEYS + "initialize", system), delete(APPROVAL_OFF)]
    changes.append(put(FIRST_PRIMARY, first_primary) if first_primary else delete(FIRST_PRIMARY))
    changes.append(put(PATRONI_KEYS + "sync", sync) if sync else delete(PATRONI_KEYS + "sync"))
    changes += [delete(PATRONI_KEYS + name) for name in ("status", "history", "failover", "failsafe", "leader")]
    return [*changes, delete(APPROVAL), delete(PATRONI_KEYS + "members/", PATRONI_KEYS + "members0")]


def post(machine: Machine, path: str, body: object, members: list[Peer] | None = None) -> Any:
    """Tries the members in turn, the nearest first. The request may therefore run more than once."""
    errors = []
    for member in members or sorted(machine.first_hosts, key=lambda host: host.zone != machine.own.zone):
        try:
            return machine.request(member, CLIENT_PORT, f"/v3/{path}", body)
        except Failure as failure:
            errors.append(str(failure))
    raise Failure(f"etcd is not available ({'; '.join(errors)})")


def entry(machine: Machine, key: str, members: list[Peer] | None = None) -> Entry | None:
    """A linearizable read, which needs a majority of the members."""
    rows = post(machine, "kv/range", {"key": encode(key)}, members).get("kvs")
    return Entry(key, base64.b64decode(rows[0].get("value", "")).decode(), int(rows[0]["mod_revision"])) if rows else None


def get(machine: Machine, key: str, members: list[Peer] | None = None) -> str | None:
    found = entry(machine, key, members)
    return found.value if found else None


def is_formed(machine: Machine, member: Peer) -> bool:
    """A new cluster reports version 3.0 until all its members have started."""
    return machine.request(member, CLIENT_PORT, "/version")["etcdcluster"] not in ("not_decided", "3.0.0")


def check_own_member(machine: Machine) -> None:
    """A Patroni that sees version 3.0 keeps using an API that etcd does not have."""
    if not is_formed(machine, machine.own):
        raise Failure("etcd waits for the first start of its other members")
    get(machine, PATRONI_KEYS + "initialize", [machine.own])


def transaction(machine: Machine, conditions: list[dict[str, Any]], changes: list[dict[str, Any]]) -> bool:
    return bool(post(machine, "kv/txn", {"compare": conditions, "success": changes}).get("succeeded"))


def own_member_works(machine: Machine) -> bool:
    with contextlib.suppress(Failure):
        check_own_member(machine)
        return True
    return False


def set_member_aside() -> None:
    run(["systemctl", "stop", "cairn-etcd*"], timeout=None)
    if (DATA / "member").exists():
        (DATA / "member").rename(DATA / f"member.old-{time.time():.0f}")


def check_can_reset(machine: Machine) -> None:
    """A new cluster gets the ID of the original one, so none of its members may start while an old member runs."""
    if own_member_works(machine):
        if leader := get(machine, PATRONI_KEYS + "leader"):
            raise Failure(f"etcd works, and {leader} leads PostgreSQL, so this cluster needs no --restore")
        return
    for other in machine.other_first_hosts:
        try:
            socket.create_connection((other.address, CLIENT_PORT), timeout=5).close()
        except ConnectionRefusedError:
            continue
        except OSError:
            # The other two may be serving beyond a network partition.
            raise Failure(f"{other.name} does not respond, so its etcd may still run. Start it, or its replacement") from None
        try:
            if not is_formed(machine, other):
                continue
        except Failure:
            continue
        try:
            get(machine, PATRONI_KEYS + "initialize", [other])
        except Failure:
            raise Failure(f"{other.name} still runs a member of the old etcd. Run install.sh --restore there first") from None
        raise Failure("etcd has a majority on the other database hosts. Use --rejoin instead of --restore")


def reset(machine: Machine) -> None:
    """Makes this host's member start a new cluster."""
    set_member_aside()
    JOIN_SETTING.unlink(missing_ok=True)


def rejoin(machine: Machine) -> None:
    """Replaces this host's member with an empty one. A member that has forgotten its votes must not keep its ID."""
    if own_member_works(machine):
        say("etcd works on this host, so its member stays.")
        return
    others = machine.other_first_hosts
    url = f"{'https' if machine.tls else 'http'}://{machine.own.address}:2380"

    def replace() -> None:
        for other in others:
            get(machine, PATRONI_KEYS + "initialize", [other])
        # A start without --rejoin may have created the member with its old ID.
        set_member_aside()
        members = post(machine, "cluster/member/list", {"linearizable": True}, others)["members"]
        own = next((member for member in members if url in member["peerURLs"]), None)
        # A member has no name until it has started, so one without a name is from an earlier attempt.
        if own and not own.get("name"):
            return
        if own:
            post(machine, "cluster/member/remove", {"ID": own["ID"]}, others)
        post(machine, "cluster/member/add", {"peerURLs": [url]}, others)

    try:
        wait(replace, 30)
    except Failure as failure:
        raise Failure(f"--rejoin needs etcd on both other database hosts: {failure}") from None
    JOIN_SETTING.parent.mkdir(exist_ok=True)
    JOIN_SETTING.write_text("[Service]\nEnvironment=ETCD_INITIAL_CLUSTER_STATE=existing\n")
    say(f"Replaced the etcd member {machine.own.name}.")
