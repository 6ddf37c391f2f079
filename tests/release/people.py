"""Signs people in to the console through a mock OpenID Connect provider.

A person's ID depends on the provider's port, so only the run that writes a fixture can sign its people in.
"""

import functools
import http.cookiejar
import http.server
import json
import os
import re
import runpy
import threading
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

CLIENT_ID = "console"
# The path is relative, because the issuer keeps its keys in the working directory.
KEY_SET = Path("jwks.json")


class Provider(http.server.BaseHTTPRequestHandler):
    """The authorization code is the ID token itself, so the provider keeps no state."""

    def do_GET(self) -> None:
        url = os.environ["CAIRN_TEST_SSO_ISSUER"]
        endpoints = {"authorization_endpoint": f"{url}/authorize", "token_endpoint": f"{url}/token", "jwks_uri": f"{url}/keys"}
        self.respond(json.loads(KEY_SET.read_text()) if self.path == "/keys" else {"issuer": url, **endpoints})

    def do_POST(self) -> None:
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        self.respond({"access_token": "unused", "token_type": "Bearer", "id_token": form["code"]})

    def respond(self, document: Any) -> None:
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())


@functools.cache
def provider() -> str:
    """Starts the provider, and returns its URL."""
    url = os.environ["CAIRN_TEST_SSO_ISSUER"]
    server = http.server.ThreadingHTTPServer(("127.0.0.1", int(url.rsplit(":", 1)[1])), Provider)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return url


class Session:
    """One sign-on with these lines in the roles file, such as `read-only staff`. Without a role, it raises `HTTPError`."""

    def __init__(self, name: str, *roles: str) -> None:
        Path("roles").write_text("".join(f"{role} sub {name}\n" for role in roles) + "store-admin * sub nobody\n")
        self.opener = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()))
        self.proof = ""
        issuer, token = provider(), runpy.run_path(str(Path(__file__).parents[1] / "client_tools/boto3/issuer.py"))["token"]
        started = json.loads(self.post("/sso/start"))
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(started["location"]).query))
        code = token(name, iss=issuer, aud=CLIENT_ID, nonce=query["nonce"], preferred_username=name)
        self.proof = json.loads(self.post("/sso/finish", attempt=started["attempt"], state=query["state"], code=code))["proof"]

    def post(self, path: str, **form: str) -> str:
        console = os.environ["CAIRN_TEST_CONSOLE"]
        headers = {"Origin": console, "x-cairn-proof": self.proof}
        with self.opener.open(urllib.request.Request(console + path, urllib.parse.urlencode(form).encode(), headers)) as response:
            return str(response.read().decode())

    def create_key(self, tenant: str) -> list[str]:
        """Returns the ID and the secret of a new key of this person, which can write to the whole tenant."""
        return re.findall("<pre>(.*?)</pre>", self.post(f"/admin/keys?tenant={tenant}", buckets="*", access="write"))
