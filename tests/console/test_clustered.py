"""Two gateways of a clustered store, with TLS and admin tokens."""

import functools
import os
import secrets
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pages import CA, ROOT, BrowserTest, Gateway, Session, eventually, fetch

TOKENS = Path("tokens")


def replace_token() -> str:
    TOKENS.touch(0o600)
    TOKENS.write_text(f"on-call {secrets.token_hex(32)}\n")
    return TOKENS.read_text().strip()


@functools.cache
def gateways() -> list[Gateway]:
    replace_token()
    options = ["--tls-cert", os.environ["CAIRN_TEST_CERT"], "--tls-key", os.environ["CAIRN_TEST_KEY"]]
    options += ["--console-listen=127.0.0.1:0", "--admin-api-listen=127.0.0.1:0", f"--admin-api-token-file={TOKENS}"]
    return [Gateway(name, *options) for name in ["first", "second"]]


class Clustered(BrowserTest):
    @property
    def gateway(self) -> Gateway:
        return gateways()[0]

    def test_an_upload_and_the_overview(self) -> None:
        self.page.goto("/admin")
        self.fill({"Or use an admin token": replace_token()})
        self.save("Sign in")
        for text in ["Yes, it has three copies", "PostgreSQL primary", "timeline 1", "replication waived"]:
            self.sees(text)
        self.check_page("overview-clustered")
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
        sessions[0].send("/sign-out", {})
        first.admin("key", "revoke", key["key"])
        replace_token()
        eventually(lambda: statuses() == {303})
        self.assertEqual(403, sessions[0].send("/admin/sign-in", unused).status)

        form = {"link": first.admin("console")["url"].split("#")[1]}
        with ThreadPoolExecutor() as pool:
            results = pool.map(
                lambda url: fetch(f"{url}/admin/sign-in", form, {"origin": url}).status, [first.url, second.url] * 2
            )
        self.assertEqual([200, 403, 403, 403], sorted(results))
