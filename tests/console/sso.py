"""A real OpenID Connect provider, gateways that trust it, and the steps of signing in."""

import atexit
import json
import os
import secrets
import subprocess
from pathlib import Path
from typing import Any

from pages import BrowserTest, Gateway, Response, fetch

PEOPLE: dict[str, dict[str, Any]] = {
    "reader": {"preferred_username": "reader@example.org", "groups": ["CN=All Staff,DC=example"]},
    "writer": {"email": "writer@example.org", "email_verified": True},
    "unverified": {"email": "writer@example.org", "email_verified": False},
    "lead": {"preferred_username": "<b>léad</b>", "groups": ["CN=All Staff,DC=example", "Lab Leads"]},
    "on-call": {"preferred_username": "on-call", "groups": ["storage"]},
}
ROLES = """\ufeff# role tenant claim value\r
read-only     lab   groups  CN=All Staff,DC=example\r
read-write    lab   email   writer@example.org\r
tenant-admin  lab   groups  Lab Leads\r
read-only     shop  groups  Lab Leads\r
store-admin   *     groups  storage\r
"""


class Provider:
    def __init__(self, *tls_files: str) -> None:
        self.people(PEOPLE)
        self.roles, self.secret = Path("roles"), secrets.token_hex(16) + "+/&"
        self.roles.write_text(ROLES)
        Path("client-secret").touch(0o600)
        Path("client-secret").write_text(self.secret + "\n")
        command = ["node", Path(__file__).with_name("provider.mjs"), *tls_files]
        with Path("provider.log").open("a") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        atexit.register(self.process.communicate)
        self.url = self.process.stdout.readline().strip()
        assert self.url.startswith("http"), Path("provider.log").read_text()

    def people(self, people: dict[str, dict[str, Any]]) -> None:
        Path("people.json").write_text(json.dumps(people))

    def options(self) -> list[str]:
        client = ["--sso-client-id=cairn", "--sso-client-secret-file=client-secret", "--sso-scopes=profile,email,groups"]
        return ["--console-listen=127.0.0.1:0", f"--sso-issuer={self.url}", f"--sso-roles-file={self.roles}", *client]

    def register(self, *gateways: Gateway) -> None:
        uris = [f"{gateway.url}/sso/callback" for gateway in gateways]
        client = {"client_id": "cairn", "client_secret": self.secret, "redirect_uris": uris}
        print(json.dumps(client), file=self.process.stdin, flush=True)
        assert "ready\n" in self.process.stdout, Path("provider.log").read_text()


def aws(gateway: Gateway, key: list[str], *arguments: str) -> subprocess.CompletedProcess[str]:
    variables = {"AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1], "AWS_CA_BUNDLE": os.environ["CAIRN_TEST_CA"]}
    variables |= {"AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true", "HOME": os.getcwd()}
    command = [os.environ["CAIRN_TEST_AWS"], "--endpoint-url", gateway.announced("serves S3"), *arguments]
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


class PersonTest(BrowserTest):
    def log_in(self, login: str, path: str = "/") -> None:
        """Signs in at the provider, as a new browser would."""
        self.page.context.clear_cookies()
        self.page.goto(path)
        self.click("Sign in with your organization")
        self.page.get_by_label("Login").fill(login)
        self.click("Continue")

    def sign_on(self, login: str, path: str = "/") -> None:
        self.log_in(login, path)
        self.sees("Sign out")
        self.page.wait_for_load_state()

    def create_key(self, buckets: str, access: str) -> list[str]:
        self.click("Create key")
        self.fill({"Description": "nightly job", "Buckets": buckets})
        self.front().get_by_role("combobox", name="Access").select_option(access)
        self.click("Create")
        self.sees("Copy the secret now")
        key = self.front().locator("pre").all_inner_texts()
        self.save("Done")
        return key

    def send(self, path: str, form: dict[str, str] | None = None, url: str | None = None) -> Response:
        """Sends a request that the pages do not offer, in the browser's session."""
        cookies = "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in self.page.context.cookies())
        headers = {
            "cookie": cookies,
            "origin": self.gateway.url,
            "x-cairn-proof": self.page.evaluate("localStorage['proof-admin']"),
        }
        return fetch((url or self.gateway.url) + path, form, headers)
