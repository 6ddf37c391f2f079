"""Gateways, a browser and a plain HTTP client for the console's tests. The working directory holds the store's cairn.toml.

With CAIRN_SCREENSHOTS=DIR, every page that is checked for accessibility is saved there: light and dark, wide and narrow.
"""

import atexit
import functools
import http.client
import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import boto3
from botocore.config import Config
from playwright.sync_api import Browser, CDPSession, Locator, expect, sync_playwright

BINARY, CA = os.environ["CAIRN_TEST_BINARY"], os.environ["CAIRN_TEST_CA"]
SCREENSHOTS = os.environ.get("CAIRN_SCREENSHOTS")
WAIT_SECONDS = 90
ROOT = {"key": "CAIRNCONSOLEROOT0001", "secret": secrets.token_hex(16) + "+/=&"}
LOOKS = [("light", "light", 1280), ("dark", "dark", 1280), ("phone", "light", 375), ("phone-dark", "dark", 375)]
# The default run checks the accessibility of these pages. The long run checks every page in every look.
MAIN_PAGES = {"sign-in", "create-bucket", "folder", "object", "access", "overview-degraded", "keys"}
LONG = bool(SCREENSHOTS) or "CAIRN_LONG" in os.environ
only_long = unittest.skipUnless(LONG, "the default run has a time limit")

expect.set_options(timeout=WAIT_SECONDS * 1000)


def eventually(probe: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + WAIT_SECONDS
    while not (found := probe()):
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.05)
    return found


class Gateway:
    def __init__(self, name: str, *options: str, wrapper: tuple[str, ...] = ()) -> None:
        self.name, self.log = name, Path(f"{name}.log")
        command = [*wrapper, BINARY, "serve", "--config=cairn.toml", f"--data={name}", "--listen=127.0.0.1:0", *options]
        variables = {"CAIRN_ROOT_ACCESS_KEY_ID": ROOT["key"], "CAIRN_ROOT_SECRET_ACCESS_KEY": ROOT["secret"]}
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, env=variables, stdout=log, stderr=log)
        atexit.register(self.stop)
        eventually(lambda: "Press Ctrl-C" in self.log.read_text() or self.process.poll() is not None)

    def stop(self) -> int:
        self.process.terminate()
        return self.process.wait(WAIT_SECONDS)

    def announced(self, words: str) -> str:
        found = re.search(rf"{words} at (\S+)", self.log.read_text())
        assert found, self.log.read_text()
        return found[1]

    @property
    def url(self) -> str:
        return self.announced("The console is")

    @functools.cached_property
    def s3(self) -> Any:
        return self.client(ROOT["key"], ROOT["secret"])

    def client(self, key: str, secret: str) -> Any:
        options = {"aws_access_key_id": key, "aws_secret_access_key": secret, "region_name": "us-east-1"}
        config = Config(signature_version="s3v4", proxies={})
        return boto3.client("s3", endpoint_url=self.announced("serves S3"), verify=CA, config=config, **options)

    def admin(self, *arguments: str) -> Any:
        return json.loads(subprocess.check_output([BINARY, "admin", "--json", "--data", self.name, *arguments], env={}))

    def key(self, *options: str) -> dict[str, str]:
        created = self.admin("key", "create", *options)
        return {"key": created["accessKeyId"], "secret": created["secretAccessKey"]}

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

    def tenant(self, name: str, *buckets: str) -> None:
        self.admin("tenant", "create", name)
        session = Session(self, {"link": self.admin("console")["url"].split("#")[1]})
        for bucket in buckets:
            assert session.send("/admin/buckets", {"tenant": name, "name": bucket}).status == 200

    def read(self, bucket: str, key: str) -> bytes:
        return self.s3.get_object(Bucket=bucket, Key=key)["Body"].read()

    def keys(self, bucket: str) -> list[str]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
        return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


@functools.cache
def embedded() -> Gateway:
    """The gateway that the tests share. It trusts forwarding headers, so a test can play a remote client."""
    return Gateway("data", "--console-listen=127.0.0.1:0", "--trusted-proxy=127.0.0.1", "--website-domain=web.localhost")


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
    return playwright.chromium.launch(executable_path=shutil.which("chromium"))


class BrowserTest(unittest.TestCase):
    """A test with a fresh browser profile. An exception in a script or a violation of the page's policy fails it."""

    time_zone = "UTC"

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

    def sign_in_as_administrator(self) -> str:
        link = self.gateway.admin("console")["url"]
        self.page.goto(link, wait_until="commit")
        self.page.wait_for_url("**/admin")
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

    def sees(self, text: str) -> None:
        expect(self.front()).to_contain_text(text, use_inner_text=True)

    def names(self) -> list[str]:
        return self.page.locator("tbody .name").all_text_contents()

    def check_page(self, name: str, every_look: bool = False) -> None:
        """Fails if axe-core finds a serious problem, or if the page is wider than the window."""
        if not LONG and name not in MAIN_PAGES:
            return
        if not self.page.evaluate("'axe' in window"):
            script = Path(os.environ["CAIRN_TEST_AXE"]).read_text()
            self.page.context.new_cdp_session(self.page).send("Runtime.evaluate", {"expression": script})
        for look, scheme, width in reversed(LOOKS if every_look or LONG else LOOKS[:1]):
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
