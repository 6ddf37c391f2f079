"""A session has only its credential's authority (K4), and stored content stays inert (K5)."""

import contextlib
import json
import socket
import unittest

from pages import ROOT, BrowserTest, Gateway, Session, embedded, extended, fetch
from playwright.sync_api import expect

HTML = "\"'><img src=x onerror=alert(1)>"


def remote(address: str, scheme: str = "https") -> dict[str, str]:
    """The headers that a proxy adds for a client."""
    return {"x-forwarded-for": address, "x-forwarded-proto": scheme, "origin": embedded().url}


class Pages(BrowserTest):
    def test_limited_keys_see_and_do_only_what_s3_allows(self) -> None:
        gateway, url = self.gateway, "/buckets/shared"
        gateway.bucket("shared", "team/a", "secret")
        gateway.admin("tenant", "create", "other")
        reader = gateway.key("--bucket=shared", "--read-only")
        scoped = gateway.key("--bucket=shared", "--prefix=team/")
        foreign = gateway.key("--tenant=other", "--whole-tenant")

        self.sign_in("/", reader)
        self.assertEqual((["shared"], 0), (self.names(), self.button("Create bucket").count()))
        self.follow("shared")
        self.assertEqual(["team/", "secret"], self.names())
        expect(self.page.locator("main").get_by_role("button", disabled=False)).to_have_text(["Search", "Download ZIP"])
        self.save("Sign out")
        self.sign_in(url, scoped)
        self.assertEqual((["a"], 1), (self.names(), self.button("Upload files").count()))
        expect(self.page.locator("#bucket")).not_to_contain_text("2 objects")
        self.page.goto(f"{url}/object?key=secret")
        self.sees("Access denied")
        self.check_page("denied")
        self.save("Sign out")
        self.sign_in("/", foreign)
        self.sees("No buckets yet")

        alias = next(bucket["alias"] for bucket in gateway.admin("bucket", "list")["items"] if bucket["name"] == "shared")
        changes = ["upload?key=secret&replace=on", "object/delete?key=secret", "access/publish", "lifecycle/add/preview"]
        for key in [reader, scoped, foreign]:
            session = Session(gateway, key)
            for name in ["shared", alias]:
                self.assertEqual(key is reader, session.send(f"/buckets/{name}/content?key=secret").status == 200)
                for change in changes:
                    self.assertIn(session.send(f"/buckets/{name}/{change}", {"prefix": "*"}).status, [403, 404], change)
            for operation in ["delete", "empty", "move", "copy"]:
                form = {"object": "secret", "apply": "on", "confirmation": "shared", "bucket": "shared", "destination": "team"}
                self.assertNotIn("<strong>1 ", session.send(f"{url}/bulk/{operation}", form).text, operation)
            self.assertEqual(key is reader, "secretcontent" in session.send(f"{url}/zip?object=secret").text)
            self.assertEqual(key is reader, "<bdi>secret" in session.send(f"{url}/search", {"search": "secret"}).text)
        self.assertEqual((["secret", "team/a"], b"content"), (gateway.keys("shared"), gateway.read("shared", "secret")))
        # A permitted change has the text that the refused ones lack.
        self.assertIn("<strong>1 ", Session(gateway, ROOT).send(f"{url}/bulk/copy", form).text)

    def test_names_and_metadata_stay_text(self) -> None:
        names = sorted([HTML, "=SUM(A1)", "{{ 7 }}", "..", " a&b=c%20?#+ ", "line\nbreak\x01"])
        self.gateway.bucket("odd-names", *names, f"{HTML}/../x")
        self.gateway.s3.put_object(Bucket="odd-names", Key=HTML, Body=HTML, ContentType="text/html", Metadata={"note": HTML})
        self.sign_in("/buckets/odd-names")
        shown = [name.replace("\n", r"\n").replace("\x01", r"\u{1}") for name in names]
        self.assertEqual([f"{HTML}/", *shown], self.names())
        session = Session(self.gateway, ROOT)
        for link in self.page.locator("a[href*='/content']").all():
            status, headers, _ = session.send(link.get_attribute("href"))
            self.assertEqual((200, "application/octet-stream"), (status, headers["content-type"]))
            self.assertRegex(headers["content-disposition"], r"^attachment; filename\*=UTF-8''[\w%.]+$")
            self.assertIn("sandbox", headers["content-security-policy"])
        self.follow(HTML)
        expect(self.page.get_by_text(HTML, exact=True)).to_have_count(3)
        expect(self.page.locator("main img")).to_have_count(0)
        self.follow("odd-names")
        self.page.get_by_label("Select all").check()
        self.click("Delete selected")
        self.apply("Delete", "7 objects", "B) deleted")
        self.assertEqual([], self.gateway.keys("odd-names"))
        self.assertEqual(400, session.send("/buckets/odd-names/object/delete?key=", {}).status)

    def test_an_outdated_page_changes_nothing(self) -> None:
        gateway = self.gateway
        gateway.bucket("outdated", "a")
        gateway.s3.put_bucket_versioning(Bucket="outdated", VersioningConfiguration={"Status": "Enabled"})
        self.sign_in("/buckets/outdated")
        self.page.get_by_label("Select all").check()
        gateway.s3.put_bucket_versioning(Bucket="outdated", VersioningConfiguration={"Status": "Suspended"})
        self.click("Delete selected")
        self.sees("no longer keeps versions")
        self.click("Cancel")
        first, self.page = self.page, self.page.context.new_page()
        self.sign_in("/sign-in", gateway.key("--bucket=outdated"))
        self.page = first
        self.click("Delete selected")
        self.sees("signed in with another key")
        self.assertEqual(["a"], gateway.keys("outdated"))

    def test_a_stored_page_cannot_use_or_read_the_session(self) -> None:
        gateway, name = self.gateway, {"Bucket": "pages", "Key": "page.html"}
        gateway.bucket("pages")
        form = f"<form method=post action='{gateway.url}/buckets/pages/object/delete?key=page.html'><button>Go</button></form>"
        gateway.s3.put_object(**name, Body=form, ContentType="text/html")
        self.sign_in("/sign-in?next=" + gateway.announced("serves S3").removeprefix("http:"))
        self.assertTrue(self.page.url.startswith(gateway.url + "/"))
        [cookie] = self.page.context.cookies()
        self.page.goto(gateway.s3.generate_presigned_url("get_object", name))
        self.assertEqual("", self.page.evaluate("document.cookie"))
        error = self.page.evaluate(
            "fetch(location.href.replace('Headers=host', 'Headers=cookie%3Bhost')).then(got => got.text())"
        )
        self.assertIn("<Error>", error)
        self.assertNotIn(cookie["value"], error)
        with self.page.expect_response("**/delete?*") as response:
            self.click("Go")
        self.assertEqual((403, ["page.html"]), (response.value.status, gateway.keys("pages")))


class Requests(unittest.TestCase):
    def test_a_change_needs_the_origin_and_the_second_secret(self) -> None:
        session = Session(embedded(), ROOT)
        for headers, status in [({"origin": "http://127.0.0.1"}, 403), ({"origin": "null"}, 403), ({"x-cairn-proof": ""}, 401)]:
            self.assertEqual(status, session.send("/buckets", {"name": "proven"}, headers).status)
        self.assertEqual(403, session.send("/", None, {"sec-fetch-site": "same-site", "sec-fetch-dest": "image"}).status)
        self.assertEqual(200, session.send("/buckets", {"name": "proven"}).status)

    def test_signing_in_again_ends_the_first_session(self) -> None:
        gateway = embedded()
        link = {"link": gateway.admin("console")["url"].split("#")[1]}
        for session, home, form in [(Session(gateway, ROOT), "/", ROOT), (gateway.administrator(), "/admin/", link)]:
            self.assertEqual(200, session.send(home + "buckets").status)
            self.assertEqual(200, session.send(home + "sign-in", form).status)
            self.assertEqual(303, session.send(home + "buckets").status)

    def test_a_page_does_not_multiply_its_url(self) -> None:
        gateway, deep = embedded(), "/" * 1000
        gateway.bucket("deep", f"a{deep}b")
        gateway.s3.put_bucket_cors(
            Bucket="deep", CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}] * 20}
        )
        session = Session(gateway, ROOT)
        for path, status in [
            (f"?prefix=a{deep}", 200),
            (f"/object?key=a{deep}b", 200),
            (f"{deep}cors", 200),
            (f"?prefix={deep * 3}", 400),
        ]:
            page = session.send(f"/buckets/deep{path}")
            self.assertEqual(status, page.status, path[:20])
            self.assertLess(len(page.text), 120_000, path[:20])

    def test_no_key_opens_the_pages_of_administrators(self) -> None:
        session = Session(embedded(), ROOT)
        cookie = session.headers["cookie"]
        for headers in [{}, {"cookie": cookie.replace("-key-", "-admin-")}]:
            self.assertEqual(303, session.send("/admin", None, headers).status)
            self.assertEqual(401, session.send("/admin/tenants", {"name": "mine"}, headers).status)
        for form in [{"token": ROOT["secret"]}, {"link": cookie.split("=")[1]}]:
            self.assertEqual(403, session.send("/admin/sign-in", form).status)

    def test_sign_in_needs_tls_off_loopback_and_is_rate_limited(self) -> None:
        url = embedded().url + "/sign-in"
        for headers in [remote("192.0.2.1", "http"), {"host": "other.example", "origin": "http://other.example"}]:
            self.assertIn("requires HTTPS", fetch(url, ROOT, headers).text)
        statuses = [fetch(url, {**ROOT, "secret": "wrong"}, remote("192.0.2.1")).status for _ in range(20)]
        self.assertEqual(([403] * 10, True), (statuses[:10], 429 in statuses))
        self.assertEqual(200, fetch(url, ROOT, remote("192.0.2.2")).status)
        self.assertNotIn(ROOT["secret"], embedded().complete_output())

    def test_policies_see_the_address_and_transport_of_the_browser(self) -> None:
        gateway = embedded()
        gateway.bucket("office", "a")
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::office/*"}
        conditions = [{"IpAddress": {"aws:SourceIp": "192.0.2.9"}}, {"Bool": {"aws:SecureTransport": "false"}}]
        policy = {"Version": "2012-10-17", "Statement": [{**deny, "Condition": condition} for condition in conditions]}
        gateway.s3.put_bucket_policy(Bucket="office", Policy=json.dumps(policy))
        session = Session(gateway, ROOT)
        session.headers["cookie"] += "; __Host-" + session.headers["cookie"]
        # A8: each of these proxies hides the browser's address.
        hidden = [(remote("192.0.2.9, 192.0.2.8"), 403), ({"x-forwarded-proto": "https", "x-real-ip": "192.0.2.9"}, 403)]
        for headers, status in [({}, 403), (remote("192.0.2.9"), 403), (remote("192.0.2.8"), 200), *hidden]:
            self.assertEqual(status, session.send("/buckets/office/content?key=a", None, headers).status)

    @extended
    def test_a_taken_port_stops_the_gateway_only_if_it_was_chosen(self) -> None:
        chosen = Gateway("second", "--console-listen=" + embedded().url.removeprefix("http://"), wait=False)
        self.assertFalse(chosen.wait_until_started())
        self.assertEqual(1, chosen.stop())
        self.assertIn("--console-listen", chosen.output())
        with contextlib.ExitStack() as stack:
            try:
                stack.enter_context(socket.create_server(("127.0.0.1", 9002)))
                expected = "starting without the console"
            except OSError:
                # Another suite's gateway has the port, and may release it at any moment.
                expected = "starting without the console|The console is at http://127.0.0.1:9002"
            default = Gateway("second")
        self.assertRegex(default.output(), expected)
        self.assertEqual(0, default.stop())
