"""Gateways of a clustered store, with TLS, admin tokens and single sign-on."""

import functools
import os
import secrets
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import ZONES, Cluster, Postgres, Sandbox, eventually, zone_tables
from pages import CA, ROOT, BrowserTest, Gateway, Session, extended, fetch
from sso import PersonTest, Provider

STORE = Sandbox("console-clustered")
TOKENS = STORE.directory / "tokens"
CERTIFICATE, KEY = os.environ["CAIRN_TEST_CERT"], os.environ["CAIRN_TEST_KEY"]


def setUpModule() -> None:
    clusters = [Cluster(STORE, zone) for zone in ZONES]
    catalog = f'[postgresql]\nconnection = "{Postgres(STORE, "postgres").create("cairn")}"\nreplication = "waived"\n'
    (STORE.directory / "cairn.toml").write_text(f'master_key_file = "{STORE.master_key}"\n{catalog}{zone_tables(clusters)}')


def tearDownModule() -> None:
    STORE.close()


def start_gateway(name: str, *options: str) -> Gateway:
    return Gateway(name, "--config=cairn.toml", f"--tls-cert={CERTIFICATE}", f"--tls-key={KEY}", *options, sandbox=STORE)


def replace_token() -> str:
    TOKENS.touch(0o600)
    TOKENS.write_text(f"on-call {secrets.token_hex(32)}\n")
    return TOKENS.read_text().strip()


@functools.cache
def gateways() -> list[Gateway]:
    replace_token()
    options = ["--console-listen=127.0.0.1:0", "--admin-api-listen=127.0.0.1:0", f"--admin-api-token-file={TOKENS}"]
    return [start_gateway(name, *options) for name in ["first", "second"]]


@functools.cache
def sso_gateways() -> tuple[Gateway, Gateway, str]:
    """The gateway at the console's URL, another one, and the address of the other one's console."""
    provider = Provider(CERTIFICATE, KEY)
    options = [f"--sso-ca-file={CA}", *provider.options()]
    first = start_gateway("sso-first", *options)
    provider.register(first)
    address = STORE.free_address()
    options.remove("--console-listen=127.0.0.1:0")
    second = start_gateway("sso-second", *options, f"--console-listen={address}", f"--console-url={first.url}")
    first.tenant("lab", "results")
    return first, second, f"https://{address}"


def test_a_root_key_that_does_not_work_is_reported() -> None:
    first = gateways()[0]
    deleted = first.key("--root")
    first.admin("key", "delete", deleted["key"])
    variables = {"CAIRN_ROOT_ACCESS_KEY_ID": deleted["key"], "CAIRN_ROOT_SECRET_ACCESS_KEY": deleted["secret"]}
    gateway = Gateway("stale", "--config=cairn.toml", "--console-listen=127.0.0.1:0", sandbox=STORE, **variables)
    for text in [gateway.output(), gateway.run("status").stdout, gateway.administrator().send("/admin").text]:
        assert f"root key {deleted['key']} does not work" in text and "cairn admin key create --root --" in text
    gateway.stop()
    assert "root key" not in first.run("status").stdout


class Clustered(BrowserTest):
    @property
    def gateway(self) -> Gateway:
        return gateways()[0]

    @extended
    def test_an_upload_and_the_overview(self) -> None:
        self.page.goto("/admin")
        self.fill({"Or use an admin token": replace_token()})
        self.save("Sign in")
        for text in ["Intact, but not fully redundant", "PostgreSQL primary", "timeline 1", "replication waived"]:
            self.sees(text)
        self.check_page("overview-clustered")
        self.follow("Jobs")
        self.assertNotIn("", self.names(), "every job has a description")
        self.gateway.bucket("films")
        self.sign_in("/buckets/films")
        Path("film.bin").write_bytes(os.urandom(9 << 20))
        self.page.locator("#pick-files").set_input_files("film.bin")
        self.sees("Files: 1 uploaded")
        self.assertTrue(gateways()[1].read("films", "film.bin") == Path("film.bin").read_bytes())

    def test_a_folder_is_renamed_deleted_restored_and_downloaded(self) -> None:
        self.gateway.versioned_bucket("drafts", "old/a", "old/b")
        self.sign_in("/buckets/drafts")
        self.select("old/")
        self.click("Rename")
        self.fill({"New name": "new"})
        self.apply("Rename", "drafts/new/", "2 objects (14 B) renamed")
        self.save("Close")
        self.select("new/")
        self.click("Delete selected")
        self.apply("Delete", "2 objects", "B) deleted")
        self.undo("will be restored", "2 objects (14 B) restored")
        self.assertEqual(["new/a", "new/b"], gateways()[1].keys("drafts"))
        self.assertIn("new/bcontent", Session(gateways()[1], ROOT).send("/buckets/drafts/zip").text)

    def test_sessions_work_and_end_on_every_gateway(self) -> None:
        first, second = gateways()
        key, token = first.key("--whole-tenant"), replace_token()
        options = ["--admin-endpoint", first.announced("administration API is"), f"--token-file={TOKENS}", f"--ca-cert={CA}"]
        link, unused = ({"link": first.admin(*options, "console")["url"].split("#")[1]} for _ in range(2))
        sessions = [Session(first, credentials) for credentials in [ROOT, key, {"token": token}, link]]
        self.assertRegex(sessions[0].set_cookie, "^__Host-.*HttpOnly.*Secure")

        def statuses() -> set[int]:
            pages = zip(sessions, ["/", "/", "/admin/keys", "/admin/keys"], strict=True)
            return {fetch(second.url + path, None, session.headers).status for session, path in pages}

        self.assertEqual({200}, statuses())
        first.bucket("everywhere", "a")
        sessions[2].send("/admin/buckets/default/everywhere/open", {})
        content = f"{second.url}/admin/buckets/default/everywhere/content?key=a"
        eventually("the bucket is open on both", lambda: fetch(content, None, sessions[2].headers).text == "content")
        sessions[0].send("/sign-out", {})
        first.admin("key", "disable", key["key"])
        replace_token()
        eventually("every session has ended", lambda: statuses() == {303})
        first.admin("key", "enable", key["key"])
        TOKENS.write_text(token)
        eventually("the key works again", lambda: fetch(f"{second.url}/sign-in", key, {"origin": second.url}).status == 200)
        self.assertEqual({303}, statuses())
        self.assertEqual(303, fetch(content, None, sessions[2].headers).status)
        self.assertEqual(403, sessions[0].send("/admin/sign-in", unused).status)

        form = {"link": first.admin("console")["url"].split("#")[1]}
        with ThreadPoolExecutor() as pool:
            results = pool.map(
                lambda url: fetch(f"{url}/admin/sign-in", form, {"origin": url}).status, [first.url, second.url] * 2
            )
        self.assertEqual([200, 403, 403, 403], sorted(results))

    def test_a_customer_s_link_and_temporary_key_work_on_every_gateway(self) -> None:
        first, second = gateways()
        first.tenant("customer", "files")
        link = first.admin("console", "--tenant=customer")["url"].split("#")[1]
        session, url = Session(second, {"link": link}), "/admin/buckets/customer/files"
        eventually("the bucket opens", lambda: session.send(f"{url}/open", {"access": "write"}).status == 200)
        session.url = first.url
        eventually("the key writes on both", lambda: session.send(f"{url}/upload?key=a", {"some": "data"}).status == 200)
        self.assertEqual("some=data", session.send(f"{url}/content?key=a").text)
        self.assertEqual([403, 403], [session.send(path).status for path in ["/admin/jobs", "/admin/keys?tenant=default"]])


class People(PersonTest):
    @property
    def gateway(self) -> Gateway:
        return sso_gateways()[0]

    def test_one_gateway_starts_a_sign_in_and_another_finishes_it(self) -> None:
        _, other, second = sso_gateways()
        self.page.route("**/sso/finish", lambda route: route.fulfill(response=route.fetch(url=f"{second}/sso/finish")))
        self.sign_on("lead", "/admin/keys")
        other.wait_for_log("console: authenticated")
        self.assertNotIn("console: authenticated", self.gateway.complete_output())
        key = self.create_key("*", "administer")
        self.assertIn(key[0], self.send("/admin/keys", url=second).text)
        self.assertEqual(200, self.send("/buckets/results", url=second).status)
        self.gateway.admin("key", "delete", self.page.locator("body").get_attribute("data-identity"))
        eventually("the session has ended", lambda: self.send("/buckets/results", url=second).status == 303)
