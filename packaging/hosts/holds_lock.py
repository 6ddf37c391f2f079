"""Patroni's pre_promote script. It refuses a member that does not hold the leader lock, or that is behind another standby.

An early failover deletes the leader key, and leaves its lease. A Patroni that has missed the deletion renews that lease, and
would promote its server again. The server then has the new primary's timeline number, and Patroni never rewinds it (ADR 31).

Patroni compares no positions in a switchover that names its candidate, and then rewinds the servers that have more (ADR 79).

The script also refuses if it cannot read etcd. docs/how-to/manual-setup.md describes the arguments, and ETCDCTL_USER.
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

USAGE = "Usage: holds_lock.py ETCD_URL[,ETCD_URL...] LEADER_KEY MEMBER [CA_FILE [CERTIFICATE_FILE KEY_FILE]]"
FAILURES = (OSError, HTTPException, ValueError)
TIMEOUT_SECONDS = 3
# Outlasts an election in etcd. After a refusal, Patroni keeps the member out of the leader race for its whole `ttl`.
RETRY_SECONDS = 5
RETRY_INTERVAL_SECONDS = 0.5
# In a switchover, the old primary's last WAL may still be on its way.
CATCH_UP_SECONDS = 1
LOG_SECONDS = 0.5


class SetupError(Exception):
    """A mistake in the arguments or the credentials, which no retry can overcome."""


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


def objection(client: OpenerDirector, etcd: Etcd, key: str, member: str) -> str | None:
    folder, _, name = key.rpartition("/")
    keys = read_keys(etcd, folder)
    # During a pause, an administrator chooses the primary.
    if keys.get(name) == member and not json.loads(keys.get("config") or "{}").get("pause"):
        if ahead := standby_ahead(client, keys, member):
            return f"{ahead} has more WAL"
        # The comparison can take seconds.
        keys = read_keys(etcd, folder)
    return None if keys.get(name) == member else f"{keys.get(name) or 'no member'} holds the leader lock"


def main(arguments: list[str]) -> int:
    if len(arguments) not in (3, 4, 6):
        log(USAGE)
        return 1
    urls, key, member, *tls = arguments
    try:
        client = opener(tls)
        reason = objection(client, Etcd(client, urls, os.environ.get("ETCDCTL_USER", "")), key, member)
    except (SetupError, EtcdError, *FAILURES) as error:
        reason = f"the leader lock cannot be read: {error}"
    if reason:
        log(f"{member} is not promoted, because {reason}.")
    return int(reason is not None)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
