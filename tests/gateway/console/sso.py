"""A real OpenID Connect provider, gateways that trust it, and the steps of signing in."""

import json
import os
import secrets
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from pages import SANDBOX, BrowserTest, Gateway, Response, fetch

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
    """Has a directory of its own, because gateways read the roles and the client secret again for each sign-in."""

    def __init__(self, *tls_files: str) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="provider-", dir=SANDBOX.directory))
        self.roles, self.secret_file, self.log = (self.directory / name for name in ["roles", "client-secret", "log"])
        self.people(PEOPLE)
        self.roles.write_text(ROLES)
        self.secret = secrets.token_hex(16) + "+/&"
        self.secret_file.touch(0o600)
        self.secret_file.write_text(self.secret + "\n")
        command = [os.environ["CAIRN_TEST_NODE"], Path(__file__).with_name("provider.mjs"), *tls_files]
        with self.log.open("w") as log:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
            self.process = subprocess.Popen(command, cwd=self.directory, text=True, **pipes)
        SANDBOX.addCleanup(self.process.communicate)
        self.url = self.process.stdout.readline().strip()
        assert self.url.startswith("http"), self.log.read_text()

    def people(self, people: dict[str, dict[str, Any]]) -> None:
        (self.directory / "people.json").write_text(json.dumps(people))

    def options(self) -> list[str]:
        client = ["--sso-client-id=cairn", f"--sso-client-secret-file={self.secret_file}", "--sso-scopes=profile,email,groups"]
        return ["--console-listen=127.0.0.1:0", f"--sso-issuer={self.url}", f"--sso-roles-file={self.roles}", *client]

    def register(self, *gateways: Gateway) -> None:
        uris = [f"{gateway.url}/sso/callback" for gateway in gateways]
        client = {"client_id": "cairn", "client_secret": self.secret, "redirect_uris": uris}
        print(json.dumps(client), file=self.process.stdin, flush=True)
        assert "ready\n" in self.process.stdout, self.log.read_text()


def aws(gateway: Gateway, key: list[str], *arguments: str, **more: str) -> subprocess.CompletedProcess[str]:
    variables = {"AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1], "AWS_CA_BUNDLE": os.environ["CAIRN_TEST_CA"]}
    variables |= {"AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true", "HOME": os.getcwd()}
    command = [os.environ["CAIRN_TEST_AWS"], "--endpoint-url", gateway.announced("serves S3"), *arguments]
    return subprocess.run(command, env=variables | more, capture_output=True, text=True, check=False)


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
