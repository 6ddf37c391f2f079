"""Patroni's pre_promote script. It refuses a member that does not hold the leader lock, or that may lack an acknowledged commit.

An early failover deletes the leader key, and leaves its lease. A Patroni that has missed the deletion renews that lease, and
would promote its server again. The server then has the new primary's timeline number, and Patroni never rewinds it (ADR 31).

While etcd has an approval record, the promotion gate decides (ADR 108). Otherwise the script asks the other members' REST APIs.
Under strict synchronous replication, two servers have each commit. A second server with no more WAL therefore proves that the
candidate has them all. Any error or silence refuses.

docs/how-to/manual-setup.md describes the arguments, and ETCDCTL_USER.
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
from urllib.error import HTTPError, URLError
from urllib.request import HTTPSHandler, OpenerDirector, ProxyHandler, Request, build_opener

USAGE = (
    "Usage: holds_lock.py [--gate CAIRN_BINARY PATRONI_CONFIG] ETCD_URL[,ETCD_URL...] LEADER_KEY MEMBER"
    " [CA_FILE [CERTIFICATE_FILE KEY_FILE]]"
)
RECORD = "cairn-approval"
TRUE = ("true", "on", "yes", "1")
FAILURES = (OSError, HTTPException, ValueError)
TIMEOUT_SECONDS = 3
# Outlasts an election in etcd. After a refusal, Patroni keeps the member out of the leader race for its whole `ttl`.
RETRY_SECONDS = 5
RETRY_INTERVAL_SECONDS = 0.5
# In a switchover, the old primary's last WAL may still be on its way.
CATCH_UP_SECONDS = 1
POLL_SECONDS = 0.1
# Patroni's default.
TTL_SECONDS = 30
LOG_SECONDS = 0.5


class SetupError(Exception):
    """A mistake in the arguments or the credentials, which no retry can overcome."""


class Refusal(Exception):
    """Why the member is not promoted."""


class EtcdError(Exception):
    """A failed request to etcd."""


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
    try:
        if tls:
            context.load_verify_locations(tls[0])
        else:
            context.load_default_certs()
        if len(tls) > 1:
            context.load_cert_chain(tls[1], tls[2])
    except OSError as error:
        raise SetupError(f"{error}. Check {', '.join(tls)}") from error
    return build_opener(ProxyHandler({}), HTTPSHandler(context=context))


def request(client: OpenerDirector, target: str | Request) -> Any:
    with client.open(target, timeout=TIMEOUT_SECONDS) as response:
        return json.load(response)


class Etcd:
    """A client of etcd's JSON API. `user` is `NAME:PASSWORD`, or empty."""

    def __init__(self, client: OpenerDirector, urls: str, user: str) -> None:
        self.client = client
        self.urls = [url.rstrip("/") for url in urls.split(",")]
        self.user = user
        if not all(url.startswith(("http://", "https://")) for url in self.urls):
            raise SetupError("each ETCD_URL must start with http:// or https://")

    def post(self, url: str, body: dict[str, str], headers: dict[str, str]) -> Any:
        try:
            return request(self.client, Request(url, json.dumps(body).encode(), headers))
        except HTTPError as error:
            message = error.read().decode(errors="replace").strip()
            if any(text in message for text in ("user name is empty", "authentication failed", "permission denied")):
                raise SetupError(f"{message}. Set ETCDCTL_USER to NAME:PASSWORD of a user who may read Patroni's keys") from error
            raise EtcdError(f"status {error.code}: {message}") from error
        except URLError as error:
            if isinstance(error.reason, ssl.SSLCertVerificationError):
                raise SetupError(f"{error.reason}. Check ETCD_URL and CA_FILE") from error
            raise

    def authenticate(self, url: str) -> dict[str, str]:
        """Returns the headers for the next request."""
        if not self.user:
            return {}
        name, _, password = self.user.partition(":")
        try:
            return {"Authorization": self.post(f"{url}/v3/auth/authenticate", {"name": name, "password": password}, {})["token"]}
        except EtcdError as error:
            # etcd has no status code of its own for this.
            if "authentication is not enabled" in str(error):
                return {}
            raise

    def call(self, path: str, body: dict[str, str]) -> Any:
        """Tries each member in turn, and at least once."""
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            for url in self.urls:
                try:
                    return self.post(f"{url}/v3/{path}", body, self.authenticate(url))
                except (EtcdError, *FAILURES) as error:
                    log(f"Cannot read the leader lock from {url}: {error}")
            if time.monotonic() > deadline:
                raise EtcdError("no etcd member returned it")
            time.sleep(RETRY_INTERVAL_SECONDS)


def read_keys(etcd: Etcd, folder: str) -> dict[str, str]:
    """A linearizable read of Patroni's keys. "0" is the character after "/"."""
    query = {name: base64.b64encode(f"{folder}{end}".encode()).decode() for name, end in [("key", "/"), ("range_end", "0")]}
    keys = {}
    for row in etcd.call("kv/range", query).get("kvs", []):
        keys[base64.b64decode(row["key"]).decode()[len(folder) + 1 :]] = base64.b64decode(row.get("value", "")).decode()
    return keys


def document(keys: dict[str, str], name: str) -> Any:
    return json.loads(keys.get(name) or "{}")


class Survey:
    """Polls each member's REST API in a thread of its own, so that a silent member delays no decision."""

    def __init__(self, client: OpenerDirector) -> None:
        self.client = client
        self.urls: dict[str, str] = {}
        self.statuses: dict[str, Any] = {}
        self.changed = threading.Event()

    def include(self, name: str, url: str) -> None:
        is_new = name not in self.urls
        self.urls[name] = url
        if is_new:
            threading.Thread(target=self.poll, args=[name], daemon=True).start()

    def poll(self, name: str) -> None:
        while True:
            try:
                status = dict(request(self.client, self.urls[name]))
            except (TypeError, *FAILURES) as error:
                status = {"error": str(error)}
            if status != self.statuses.get(name):
                self.statuses[name] = status
                self.changed.set()
            time.sleep(POLL_SECONDS)

    def next(self) -> dict[str, Any]:
        self.changed.wait(2 * POLL_SECONDS)
        self.changed.clear()
        return self.statuses.copy()


def position(status: Any) -> int:
    return max(int(status.get("xlog", {}).get(name) or 0) for name in ("location", "received_location", "replayed_location"))


def is_comparable(other: Any, own: Any) -> bool:
    is_same_cluster = other.get("database_system_identifier") == own.get("database_system_identifier")
    return is_same_cluster and all(status.get("timeline") and position(status) for status in (other, own))


def is_ahead(other: Any, own: Any) -> bool:
    """A higher position on an earlier timeline is WAL that a failover has discarded."""
    return is_comparable(other, own) and (other["timeline"], position(other)) > (own["timeline"], position(own))


def is_final(status: Any, member_key: Any) -> bool:
    """A restarted standby does not report where its WAL ends until it has replayed it. Only then does it ask for more, and get
    a receive position. The REST API substitutes the replay position for a missing one. From Patroni 4.1 on, the key does not."""
    xlog = status["xlog"]
    return (
        "location" in xlog
        or status.get("replication_state") == "streaming"
        or xlog.get("received_location") not in (None, 0, xlog.get("replayed_location"))
        or ("receive_lsn" in member_key and member_key.get("xlog_location") == position(status))
    )


def doubt(other: Any, member_key: Any, own: Any) -> str | None:
    """Why the other server does not prove that the candidate has all of its commits."""
    if not position(other) or not other.get("timeline"):
        return f"reports no WAL position ({other.get('error') or other.get('state') or 'no response'})"
    if not is_comparable(other, own):
        return "belongs to another cluster"
    if is_ahead(other, own):
        return "has more WAL" + (", but the tag nofailover" if other.get("tags", {}).get("nofailover") else "")
    # A standby acknowledges the commits of a new timeline before it has replayed the switch to that timeline.
    has_backlog = position(other) > max(position(own), other["xlog"].get("replayed_location") or position(other))
    return "may still be replaying its WAL" if has_backlog or not is_final(other, member_key) else None


def proofs_needed(keys: dict[str, str], members: set[str], member: str) -> int:
    """Any two servers may be the ones with a commit, so all but one of the others must give proof."""
    config, sync = document(keys, "config"), document(keys, "sync")
    mode, strict = (str(config.get(name)).lower() for name in ("synchronous_mode", "synchronous_mode_strict"))
    # A new, restored or upgraded cluster has no `sync` key, and its standbys have yet to copy the candidate.
    if mode not in ("quorum", *TRUE) or strict not in TRUE or not sync.get("leader"):
        return 0
    quorum = {sync["leader"], *filter(None, (sync.get("sync_standby") or "").split(","))}
    # The candidate was the last primary, and had no standby. In the other mode, Patroni writes this before every promotion.
    if mode == "quorum" and quorum == {member}:
        return 0
    # A lost member's key expires, so only the retained slots show that there is no third server. They omit permanent slots.
    is_pair = member in quorum and len(document(keys, "status").get("retain_slots") or []) == 2 and not config.get("slots")
    return max(len(members | quorum) - 2, 0 if is_pair else 1)


def assess(keys: dict[str, str], members: set[str], statuses: dict[str, Any], member: str) -> tuple[str | None, bool]:
    """Returns an objection, if there is one. It is decisive if a server is ahead, and no other is about to give proof."""
    own, others = statuses.get(member, {}), {name: statuses.get(name, {}) for name in sorted(members - {member})}
    ahead = [name for name, other in others.items() if is_ahead(other, own)]
    needed = proofs_needed(keys, members, member)
    if not needed:
        # Silence permits here, and the last primary's WAL may never have been acknowledged.
        standbys = others.keys() - {document(keys, "sync").get("leader")}
        if standbys and not standbys | ({member} & members) <= statuses.keys():
            return "a member has not responded", False
        ahead = [name for name in ahead if name in standbys and not others[name].get("tags", {}).get("nofailover")]
        return (f"{ahead[0]} has more WAL", True) if ahead else (None, False)
    if not is_comparable(own, own):
        return f"it {doubt(own, {}, own)}", False
    doubts = {name: doubt(other, document(keys, f"members/{name}"), own) for name, other in others.items()}
    if list(doubts.values()).count(None) >= needed:
        return None, False
    causes = "; ".join(f"{name} {cause}" for name, cause in doubts.items() if cause) or "no other member runs"
    is_decisive = bool(ahead) and all(name in ahead or "error" in other for name, other in others.items())
    return f"no second server proves that it has every commit: {causes}", is_decisive


def await_permission(etcd: Etcd, key: str, member: str) -> bool:
    """Returns whether the gate must decide instead. Each round reads the lock after the positions that it judges."""
    folder, _, lock = key.rpartition("/")
    survey, started = Survey(etcd.client), time.monotonic()
    statuses: dict[str, Any] = {}
    hopeful_at, own_position = started, 0
    while True:
        keys = read_keys(etcd, folder)
        if keys.get(lock) != member:
            raise Refusal(f"{keys.get(lock) or 'no member'} holds the leader lock")
        # During a pause, an administrator chooses the primary.
        if RECORD in keys or document(keys, "config").get("pause"):
            return RECORD in keys
        members = {name.removeprefix("members/") for name in keys if name.startswith("members/")}
        for name in members:
            survey.include(name, document(keys, f"members/{name}").get("api_url") or "")
        objection, is_decisive = assess(keys, members, statuses, member)
        if not objection:
            return False
        now, last_position, own_position = time.monotonic(), own_position, position(statuses.get(member, {}))
        if not is_decisive or own_position > last_position:
            hopeful_at = now
        if now > min(hopeful_at + CATCH_UP_SECONDS, started + int(document(keys, "config").get("ttl") or TTL_SECONDS)):
            raise Refusal(objection)
        statuses = survey.next()


def run_gate(gate: list[str]) -> None:
    """Replaces this process, so that Patroni's signal reaches the gate when the member loses the lock."""
    if not gate:
        raise Refusal("the promotion gate is on, and pre_promote lacks --gate. Add it, or run: cairn promotion-gate disable")
    binary, config = gate
    try:
        os.execvp(binary, [binary, "promotion-gate", "approve", config])
    except OSError as error:
        raise Refusal(f"the promotion gate cannot start: {error}. Check {binary}") from error


def main(arguments: list[str]) -> int:
    gate, arguments = (arguments[1:3], arguments[3:]) if arguments[:1] == ["--gate"] else ([], arguments)
    if len(arguments) not in (3, 4, 6):
        log(USAGE)
        return 1
    urls, key, member, *tls = arguments
    try:
        if await_permission(Etcd(opener(tls), urls, os.environ.get("ETCDCTL_USER", "")), key, member):
            run_gate(gate)
    except Refusal as refusal:
        reason = str(refusal)
    except (SetupError, EtcdError, *FAILURES) as error:
        reason = f"the leader lock cannot be read: {error}"
    else:
        return 0
    log(f"{member} is not promoted, because {reason}.")
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
