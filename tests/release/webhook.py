"""The webhook that a fixture's notifications go to."""

import base64
import collections
import functools
import hmac
import http.server
import json
import threading
from typing import Any

from remotes import WEBHOOK_PORT

SECRET = "whsec_Zml4dHVyZS13ZWJob29rLXNlY3JldC0wMDAwMDAwMDA="
# The accepted events, by the path of the remote's URL.
RECORDS: dict[str, list[dict[str, Any]]] = collections.defaultdict(list)
REJECTED_KEYS: set[str] = set()


class Webhook(http.server.BaseHTTPRequestHandler):
    """Accepts the events that are signed with the fixture's secret, unless they are of a rejected key."""

    def do_POST(self) -> None:
        message = self.rfile.read(int(self.headers["Content-Length"]))
        signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + message
        digest = hmac.digest(base64.b64decode(SECRET.removeprefix("whsec_")), signed, "sha256")
        records = json.loads(message).get("Records", [])
        if self.headers["webhook-signature"] != f"v1,{base64.b64encode(digest).decode()}":
            self.send_response_only(401)
        elif any(record["s3"]["object"]["key"] in REJECTED_KEYS for record in records):
            self.send_response_only(400)
        else:
            RECORDS[self.path].extend(records)
            self.send_response_only(204)
        self.end_headers()


@functools.cache
def listen() -> None:
    """Serves the webhook until this process exits."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", WEBHOOK_PORT), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
