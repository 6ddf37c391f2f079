"""Gateways, a browser and a plain HTTP client for the console's tests. The working directory holds the embedded stores.

The suite `e2e-console` runs the tests that are marked `extended`, and `console-access` runs the others.
With CAIRN_SCREENSHOTS=DIR, every page that is checked for accessibility is saved there: light and dark, wide and narrow.
"""

import atexit
import functools
import http.client
import json
import os
import re
import secrets
import ssl
import subprocess
import unittest
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import harness
import pytest
from harness import BINARY, Sandbox
from playwright.sync_api import Browser, CDPSession, Locator, expect, sync_playwright

CA = os.environ["CAIRN_TEST_CA"]
SCREENSHOTS = os.environ.get("CAIRN_SCREENSHOTS")
WAIT_SECONDS = 90
ROOT = {"key": "CAIRNCONSOLEROOT0001", "secret": secrets.token_hex(16) + "+/=&"}
LOOKS = [("light", "light", 1280), ("dark", "dark", 1280), ("phone", "light", 375), ("phone-dark", "dark", 375)]
SANDBOX = Sandbox("console", Path.cwd())
extended = pytest.mark.extended

expect.set_options(timeout=WAIT_SECONDS * 1000)


class Gateway(harness.Gateway):
    """A gateway with Cairn's own defaults, except for the S3 port. `wrapper` is a command that executes the gateway."""

    def __init__(self, name: str, *options: str, wrapper: Sequence[str] = (), sandbox: Sandbox = SANDBOX, **more: Any) -> None:
        command = [*wrapper, BINARY, "serve", f"--data={name}", *options]
        unset = {"CAIRN_CONSOLE_LISTEN": None, "CAIRN_GARBAGE_GRACE_PERIOD": None}
        super().__init__(sandbox, name, command, key=(ROOT["key"], ROOT["secret"]), **unset | more)

    @property
    def url(self) -> str:
        return self.announced("The console is")

    @functools.cached_property
    def s3(self) -> Any:
        return self.client(ROOT["key"], ROOT["secret"])

    def client(self, key: str, secret: str) -> Any:
        options = {"signature_version": "s3v4", "request_checksum_calculation": "when_supported"}
        return harness.client(self.endpoint, attempts=5, key=(key, secret), ca=CA, **options)

    def admin(self, *arguments: str) -> Any:
        """Takes separate arguments, and fails if the command does."""
        command = [BINARY, "admin", "--json", "--data", self.name, *arguments]
        return json.loads(subprocess.check_output(command, cwd=self.machine.directory, env={}))

    def key(self, *options: str) -> dict[str, str]:
        created = self.admin("key", "create", *options)
        return {"key": created["accessKeyId"], "secret": created["secretAccessKey"]}

    def operator_key(self, namespace: str, bucket: str) -> None:
        """Creates a key as the operator does for a Bucket resource."""
        managed_by = {"kind": "operator", "namespace": namespace, "name": bucket, "uid": "1234"}
        grants = [{"scope": "bucket", "bucket": bucket, "access": "write"}]
        self.post("/v1/keys", {"tenant": namespace, "grants": grants, "managedBy": managed_by})

    def bucket(self, name: str, *keys: str) -> None:
        self.s3.create_bucket(Bucket=name)
        self.put(name, *keys)

    def versioned_bucket(self, name: str, *keys: str) -> None:
        self.s3.create_bucket(Bucket=name)
        self.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
        self.put(name, *keys)

    def put(self, bucket: str, *keys: str, body: bytes = b"content") -> None:
        s3 = self.s3
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=body), keys))

    def administrator(self, *options: str) -> Session:
        return Session(self, {"link": self.admin("console", *options)["url"].split("#")[1]})

    def tenant(self, name: str, *buckets: str) -> None:
        self.admin("tenant", "create", name)
        session = self.administrator()
        for bucket in buckets:
            assert session.send("/admin/buckets", {"tenant": name, "name": bucket}).status == 200

    def read(self, bucket: str, key: str) -> bytes:
        return self.s3.get_object(Bucket=bucket, Key=key)["Body"].read()

    def keys(self, bucket: str) -> list[str]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
        return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


def clock(time: str) -> dict[str, str]:
    """The variables that set a gateway's wall clock. The program faketime would stay the gateway's parent."""
    library = subprocess.check_output([os.environ["CAIRN_TEST_FAKETIME"], "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True)
    return {
        "LD_PRELOAD": library.strip(),
        "FAKETIME": time,
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "NO_FAKE_STAT": "1",
        "TZ": "UTC",
    }


def with_own_mounts(script: str) -> list[str]:
    """A wrapper that runs the script and then the gateway in a new mount namespace. Skips the test if that is not permitted."""
    unshare = ["unshare", "--mount", *(["--map-root-user"] if os.geteuid() else [])]
    if subprocess.run([*unshare, "mount", "-t", "tmpfs", "none", "."], capture_output=True, check=False).returncode:
        raise unittest.SkipTest("mounting a file system needs root or a user namespace")
    return [*unshare, "sh", "-ec", f'{script}; exec "$@"', "sh"]


@functools.cache
def embedded() -> Gateway:
    """The gateway that the tests share. It trusts forwarding headers, so a test can play a remote client."""
    return Gateway("data", "--console-listen=127.0.0.1:0", "--trusted-proxy=127.0.0.1", "--website-domain=web.localhost")


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def admin_api(tokens: Path) -> list[str]:
    """The options of an admin API with this file of tokens."""
    tls = ["--admin-api-tls-cert", os.environ["CAIRN_TEST_CERT"], "--admin-api-tls-key", os.environ["CAIRN_TEST_KEY"]]
    return ["--admin-api-listen=127.0.0.1:0", f"--admin-api-token-file={tokens}", *tls]


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    text: str


def fetch(url: str, form: dict[str, str] | None = None, headers: dict[str, str] | None = None, method: str = "GET") -> Response:
    """Sends a request without a body, or a POST of the form. It follows no redirect."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=WAIT_SECONDS)
    if parts.scheme == "https":
        connection = http.client.HTTPSConnection(
            parts.netloc, timeout=WAIT_SECONDS, context=ssl.create_default_context(cafile=CA)
        )
    try:
        method, body = (method, None) if form is None else ("POST", urlencode(form))
        connection.request(method, parts._replace(scheme="", netloc="").geturl(), body, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode(errors="replace"))
    finally:
        connection.close()


class Session:
    """Sends requests that the pages do not offer."""

    def __init__(self, gateway: Gateway, credentials: dict[str, str]) -> None:
        self.url = gateway.url
        response = fetch(self.url + ("/sign-in" if "key" in credentials else "/admin/sign-in"), credentials, {"origin": self.url})
        assert response.status == 200, response.text
        self.set_cookie = response.headers["set-cookie"]
        self.headers = {"cookie": self.set_cookie.split(";")[0], "x-cairn-proof": json.loads(response.text)["proof"]}

    def send(self, path: str, form: dict[str, str] | None = None, headers: dict[str, str] | None = None) -> Response:
        return fetch(self.url + path, form, {"origin": self.url, **self.headers, **(headers or {})})


@functools.cache
def browser() -> Browser:
    playwright = sync_playwright().start()
    atexit.register(playwright.stop)
    # Without a GPU, Chromium would emulate one.
    return playwright.chromium.launch(executable_path=os.environ["CAIRN_TEST_CHROMIUM"], args=["--disable-gpu"])


def is_extended(test: Callable[..., None]) -> bool:
    return extended.mark in getattr(test, "pytestmark", [])


def extended_twin(test: Callable[[Any], None]) -> Callable[[Any], None]:
    return extended(functools.wraps(test)(lambda self: test(self)))


class BrowserTest(unittest.TestCase):
    """A test with a fresh browser profile. An exception in a script or a violation of the page's policy fails it."""

    time_zone = "UTC"

    def __init_subclass__(cls) -> None:
        """`check_page` is too slow for the default suite, so each of its tests that calls it has a twin in the extended suite."""
        super().__init_subclass__()
        for name, test in list(vars(cls).items()):
            if name.startswith("test_") and "check_page" in test.__code__.co_names and not is_extended(test):
                setattr(cls, f"{name}_accessibly", extended_twin(test))

    @property
    def gateway(self) -> Gateway:
        return embedded()

    def setUp(self) -> None:
        profile = browser().new_context(base_url=self.gateway.url, ignore_https_errors=True, timezone_id=self.time_zone)
        self.addCleanup(profile.close)
        profile.set_default_timeout(WAIT_SECONDS * 1000)
        self.page, self.errors = profile.new_page(), []
        self.page.on("pageerror", lambda error: self.errors.append(error))
        self.page.on("console", lambda line: "Content Security Policy" in line.text and self.errors.append(line.text))

    def tearDown(self) -> None:
        self.assertEqual([], self.errors)

    def sign_in(self, path: str, credentials: dict[str, str] = ROOT) -> None:
        self.page.goto(path)
        self.fill({"Access key ID": credentials["key"], "Secret access key": credentials["secret"]})
        with self.page.expect_navigation():
            self.page.keyboard.press("Enter")

    def sign_in_as_administrator(self, tenant: str | None = None) -> str:
        link = self.gateway.admin("console", *([f"--tenant={tenant}"] if tenant else []))["url"]
        self.page.goto(link, wait_until="commit")
        self.page.wait_for_url("**/admin/buckets" if tenant else "**/admin")
        return link

    def front(self) -> Locator:
        """The dialog in front, or else the page."""
        return self.page.locator("body, dialog[open]").last

    def button(self, name: str, within: Locator | None = None) -> Locator:
        return (within or self.front()).get_by_role("button", name=name, exact=True)

    def row(self, text: str) -> Locator:
        return self.page.get_by_role("row").filter(has_text=text)

    def fill(self, fields: dict[str, str]) -> None:
        for label, value in fields.items():
            self.front().get_by_label(re.compile(rf"^\s*{label}")).fill(value)

    def click(self, name: str, within: Locator | None = None, confirm: bool = False) -> None:
        # A button is visible before the page's scripts have run, and does nothing until then.
        self.button(name, within).wait_for()
        self.page.wait_for_load_state()
        self.button(name, within).click()
        if confirm:
            self.button(name, self.page.get_by_role("alertdialog")).click()

    def save(self, name: str, within: Locator | None = None, confirm: bool = False) -> None:
        """Clicks a button that makes a change, and waits for the next page."""
        with self.page.expect_navigation():
            self.click(name, within, confirm)

    def select(self, *names: str) -> None:
        for name in names:
            self.page.get_by_label(f"Select {name}", exact=True).check()

    def apply(self, name: str, preview: str, report: str) -> None:
        """Confirms the open dialog of an operation on the selection, and waits for its end."""
        self.sees(preview)
        self.click(name)
        self.sees(report)
        expect(self.button("Close")).to_be_visible()

    def undo(self, preview: str, report: str) -> None:
        self.click("Undo")
        expect(self.front().get_by_role("heading")).to_contain_text("Undo the")
        self.apply("Confirm undo", preview, report)

    def upload(self, name: str, content: bytes) -> None:
        Path(name).write_bytes(content)
        with self.page.expect_file_chooser() as chooser:
            self.click("Upload files")
        chooser.value.set_files(name)

    def limit_uploads(self, bytes_per_second: int) -> None:
        """-1 removes the limit."""
        conditions = {"offline": False, "latency": 0, "downloadThroughput": -1, "uploadThroughput": bytes_per_second}
        self.network.send("Network.emulateNetworkConditions", conditions)

    @functools.cached_property
    def network(self) -> CDPSession:
        session = self.page.context.new_cdp_session(self.page)
        session.send("Network.enable")
        return session

    def follow(self, name: str) -> None:
        with self.page.expect_navigation():
            self.page.get_by_role("link", name=name, exact=True).click()

    def open_tab(self, name: str, section: str | None = None) -> None:
        for menu, link in [("Bucket", name), *([(name, section)] if section else [])]:
            with self.page.expect_navigation():
                self.page.get_by_role("navigation", name=menu).get_by_role("link", name=link, exact=True).click()

    def sees(self, text: str) -> None:
        expect(self.front()).to_contain_text(text, use_inner_text=True)

    def names(self) -> list[str]:
        return self.page.locator("tbody .name").all_text_contents()

    def check_page(self, name: str) -> None:
        """Fails if axe-core finds a serious problem, or if the page is wider than the window. Only extended tests check."""
        if not is_extended(getattr(self, self._testMethodName)):
            return
        if not self.page.evaluate("'axe' in window"):
            script = Path(os.environ["CAIRN_TEST_AXE"]).read_text()
            self.page.context.new_cdp_session(self.page).send("Runtime.evaluate", {"expression": script})
        for look, scheme, width in reversed(LOOKS):
            self.page.emulate_media(color_scheme=scheme)
            self.page.set_viewport_size({"width": width, "height": 760})
            if SCREENSHOTS:
                self.page.evaluate("scrollTo(0, 0)")
                self.page.screenshot(path=f"{SCREENSHOTS}/{name}-{look}.png", full_page=True, caret="initial")
            problems = self.page.evaluate("""async () => (await axe.run({resultTypes: ["violations"], preload: false})).violations
                .filter(found => ["serious", "critical"].includes(found.impact)).map(found => [found.id, found.nodes[0].html])""")
            with self.subTest(page=name, look=look):
                self.assertEqual([], problems)
                self.assertLessEqual(self.page.evaluate("document.documentElement.scrollWidth"), width)
