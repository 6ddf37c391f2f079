"""Patroni's pre_promote script. It fails if etcd says that this member does not hold the leader lock (ADR 31).

An early failover deletes the leader key, and leaves its lease. A Patroni that has missed the deletion renews that lease, and
would promote its server again. The server then has the new primary's timeline number, and Patroni never rewinds it.

Usage: holds_lock.py ETCD_URL LEADER_KEY MEMBER [CA_FILE CERTIFICATE_FILE KEY_FILE]
"""

from __future__ import annotations

import base64
import json
import ssl
import sys
from http.client import HTTPException
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

TIMEOUT_SECONDS = 3


def holder(url: str, key: str, tls: list[str]) -> str | None:
    """A linearizable read."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if tls:
        context.load_verify_locations(tls[0])
        context.load_cert_chain(tls[1], tls[2])
    query = json.dumps({"key": base64.b64encode(key.encode()).decode()}).encode()
    with build_opener(ProxyHandler({}), HTTPSHandler(context=context)).open(f"{url}/v3/kv/range", query, TIMEOUT_SECONDS) as body:
        rows = json.load(body).get("kvs")
    return base64.b64decode(rows[0].get("value", "")).decode() if rows else None


def main(url: str, key: str, member: str, *tls: str) -> int:
    try:
        found = holder(url, key, list(tls))
    except (OSError, HTTPException, ValueError) as error:
        # The gateways use only the holder of the lock. A wrong promotion costs a standby, and a wrong refusal costs the service.
        print(f"Cannot read the leader lock, so the promotion proceeds: {error}", file=sys.stderr)
        return 0
    if found != member:
        print(f"{member} is not promoted, because {found or 'no member'} holds the leader lock.", file=sys.stderr)
    return int(found != member)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
