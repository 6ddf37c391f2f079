"""Everyday tasks in one session of an administrator, and the temporary key that opens a bucket (K4, ADR 77, ADR 110)."""

import json
import unittest
from typing import Any

from harness import eventually
from pages import ROOT, BrowserTest, Gateway, Session, clock, embedded, extended, fetch
from playwright.sync_api import expect


def keys_of(gateway: Gateway, bucket: str) -> list[Any]:
    listed = gateway.admin("key", "list")["items"]
    return [key for key in listed if any(grant.get("bucket") == bucket for grant in key["grants"])]


class TemporaryKeys(unittest.TestCase):
    def test_a_key_only_reads_its_bucket_in_its_session_and_is_recorded(self) -> None:
        gateway, url = embedded(), "/admin/buckets/default/opened"
        gateway.bucket("opened", "a", "denied")
        gateway.bucket("unopened", "a")
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::opened/denied"}
        gateway.s3.put_bucket_policy(Bucket="opened", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        session, content = gateway.administrator(), f"{url}/content?key=a"
        self.assertEqual([200, 404, 403], [session.send(path).status for path in [url, f"{url}/open", content]])
        self.assertEqual(401, Session(gateway, ROOT).send(f"{url}/open", {}).status)
        self.assertEqual([], keys_of(gateway, "opened"))

        self.assertEqual({"message": "Opened for reading."}, json.loads(session.send(f"{url}/open", {}).text))
        [key] = keys_of(gateway, "opened")
        self.assertEqual([{"scope": "bucket", "bucket": "opened", "access": "read"}], key["grants"])
        gateway.wait_for_log(f"console:uid .*createKey.*{key['accessKeyId']}.*opened")
        self.assertEqual("content", session.send(content).text)
        for path in [content.replace("=a", "=denied"), content.replace("opened", "unopened"), content.replace("default", "x")]:
            self.assertEqual(403, session.send(path).status, path)
        for change in ["object/share", "object/delete", "upload", "folder", "bulk/delete", "settings/delete"]:
            form = {"key": "a", "lifetime": "1h", "name": "new", "object": "a", "apply": "on", "prefix": "*"}
            self.assertEqual(403, session.send(f"{url}/{change}", form).status, change)
        self.assertEqual(403, gateway.administrator().send(content).status)
        self.assertEqual(303, session.send("/buckets/opened").status)
        gateway.admin("key", "delete", key["accessKeyId"])
        eventually("the bucket is closed", lambda: session.send(content).status == 403)

        for end in [f"{url}/close", "/admin/buckets/default/unopened/open", "/admin/sign-out"]:
            session.send(f"{url}/open", {})
            self.assertEqual([200, 200], [session.send(content).status, session.send(end, {}).status], end)
            self.assertIn(session.send(content).status, [303, 403], end)
            eventually(f"{end} has revoked the key", lambda: keys_of(gateway, "opened") == [])

    def test_writing_is_a_separate_recorded_step_for_one_bucket_and_session(self) -> None:
        gateway, url = embedded(), "/admin/buckets/default/written"
        gateway.bucket("written", "a")
        gateway.bucket("neighbour")
        # Neither a read-only key nor a key of another bucket uses what a policy allows to everyone.
        for name in ["written", "neighbour"]:
            allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{name}/*"}
            deny = allow | {"Effect": "Deny", "Resource": f"arn:aws:s3:::{name}/denied"}
            gateway.s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
        session, write = gateway.administrator(), {"access": "write"}

        def upload(by: Session = session, name: str = "new", to: str = url) -> int:
            return by.send(f"{to}/upload?key={name}&replace=on", {"some": "data"}).status

        self.assertEqual([403, 200, 403], [upload(), session.send(f"{url}/open", {}).status, upload()])
        self.assertEqual(404, session.send(f"{url}/open?access=write").status)
        self.assertEqual(400, session.send(f"{url}/open", {"access": "administer"}).status)
        self.assertEqual(401, session.send(f"{url}/open", write, {"x-cairn-proof": ""}).status)
        self.assertEqual(403, Session(gateway, ROOT).send("/buckets/written/open", write).status)
        self.assertEqual((403, ["a"]), (upload(), gateway.keys("written")))

        self.assertEqual({"message": "Opened for writing."}, json.loads(session.send(f"{url}/open", write).text))
        [key] = keys_of(gateway, "written")
        self.assertEqual([{"scope": "bucket", "bucket": "written", "access": "write"}], key["grants"])
        gateway.wait_for_log(f"console:uid .*createKey.*{key['accessKeyId']}.*written:write")
        self.assertIn(f"rite access for the key {key['accessKeyId']}", session.send(f"{url}/history").text)
        self.assertEqual((200, b"some=data"), (upload(), gateway.read("written", "new")))
        self.assertEqual(200, session.send(f"{url}/object/delete?key=a", {}).status)
        elsewhere = url.replace("written", "neighbour")
        self.assertEqual([403] * 3, [upload(name="denied"), upload(to=elsewhere), upload(gateway.administrator())])
        for change in ["object/share", "bulk/copy", "bulk/move", "settings/delete"]:
            form = {"key": "new", "lifetime": "1h", "object": "new", "bucket": "neighbour", "apply": "on"}
            self.assertEqual(403, session.send(f"{url}/{change}", form).status, change)
        self.assertEqual([["new"], []], [gateway.keys("written"), gateway.keys("neighbour")])

        for end in [f"{url}/open", f"{url}/close", f"{elsewhere}/open", "/admin/sign-out"]:
            session.send(f"{url}/open", write)
            self.assertEqual([200, 200], [upload(), session.send(end, {}).status], end)
            self.assertIn(upload(), [401, 403], end)
            eventually(f"{end} has revoked the key", lambda: "'write'" not in str(keys_of(gateway, "written")))

    def test_the_administrator_of_a_read_only_tenant_cannot_write(self) -> None:
        gateway, url, write = embedded(), "/admin/buckets/overdue/files", {"access": "write"}
        gateway.tenant("overdue", "files")
        session = gateway.administrator("--tenant=overdue")
        self.assertEqual(200, session.send(f"{url}/open", write).status)
        gateway.admin("tenant", "suspend", "overdue", "--read-only")
        eventually("the suspension applies", lambda: session.send(f"{url}/upload?key=a&replace=on", write).status == 403)
        self.assertEqual(403, session.send(f"{url}/open", write).status)

    def test_a_key_ends_after_15_minutes_even_if_its_gateway_has_stopped(self) -> None:
        gateway, url = Gateway("expiring", "--console-listen=127.0.0.1:0"), "/admin/buckets/default/brief"
        gateway.bucket("brief", "a")
        session = gateway.administrator()
        session.send(f"{url}/open", {})
        self.assertEqual(200, session.send(f"{url}/content?key=a").status)
        gateway.stop()
        # A gateway compares a key's expiry with its time in whole seconds.
        gateway = Gateway("expiring", "--console-listen=127.0.0.1:0", **clock(f"+{15 * 60 + 1}"))
        self.addCleanup(gateway.stop)
        session.url = gateway.url
        self.assertEqual(403, session.send(f"{url}/content?key=a").status)
        [expired] = keys_of(gateway, "brief")
        self.assertEqual(200, gateway.administrator().send(f"{url}/open", {}).status)
        eventually("the expired key is revoked", lambda: expired["accessKeyId"] not in str(keys_of(gateway, "brief")))


class Rules(unittest.TestCase):
    def test_an_administrators_rule_keeps_the_others_and_their_settings(self) -> None:
        gateway, url = embedded(), "/admin/buckets/default/ruled/lifecycle"
        gateway.bucket("ruled")
        rule = {"ID": "old", "Status": "Enabled", "Filter": {"Tag": {"Key": "a", "Value": " b "}}, "Expiration": {"Days": 9}}
        rules = {"Bucket": "ruled", "LifecycleConfiguration": {"Rules": [rule]}}
        session, form = gateway.administrator(), {"name": "new", "prefix": "logs/*", "Days": "30", "enabled": "on"}
        gateway.s3.put_bucket_lifecycle_configuration(**rules, TransitionDefaultMinimumObjectSize="varies_by_storage_class")
        for prefix in ["", " ", "/", "*.log"]:
            self.assertEqual(400, session.send(f"{url}/add", form | {"prefix": prefix}).status, prefix)
        self.assertEqual(409, session.send(f"{url}/remove?index=0&revision=outdated", {}).status)
        self.assertEqual(200, session.send(f"{url}/add", form).status)
        stored = gateway.s3.get_bucket_lifecycle_configuration(Bucket="ruled")
        self.assertEqual("varies_by_storage_class", stored["TransitionDefaultMinimumObjectSize"])
        old, new = stored["Rules"]
        self.assertEqual((rule, {"Prefix": "logs/"}), (old, new["Filter"]))

    def test_rules_without_effect_are_named(self) -> None:
        gateway = embedded()
        gateway.bucket("futile")
        rules = [
            {"ID": f"{days}d", "Status": "Enabled", "Filter": {"Prefix": prefix}, "Expiration": {"Days": days}}
            for prefix, days in [("", 30), ("audit/", 365)]
        ]
        gateway.s3.put_bucket_lifecycle_configuration(Bucket="futile", LifecycleConfiguration={"Rules": rules})
        cors = {"AllowedOrigins": ["http://localhost:3000/"], "AllowedMethods": ["GET"]}
        gateway.s3.put_bucket_cors(Bucket="futile", CORSConfiguration={"CORSRules": [cors]})
        administrator = gateway.administrator()
        for page, warning in [("lifecycle", "365 days has no effect"), ("cors", "can never match")]:
            self.assertIn(warning, administrator.send(f"/admin/buckets/default/futile/{page}").text)
            self.assertIn(warning, Session(gateway, ROOT).send(f"/buckets/futile/{page}").text)
        form = {"name": "new", "prefix": "logs/", "Days": "90", "enabled": "on"}
        preview = administrator.send("/admin/buckets/default/futile/lifecycle/add/preview", form)
        self.assertIn("90 days has no effect", preview.text)

    def test_a_command_in_an_error_names_the_store(self) -> None:
        error = embedded().administrator().send("/admin/buckets/missing/futile").text
        self.assertIn("cairn admin tenant list --", error)


class Tasks(BrowserTest):
    @extended
    def test_an_administrator_sets_a_bucket_up(self) -> None:
        self.sign_in_as_administrator()
        self.page.goto("/")
        self.sees("None is pending")
        self.assertNotRegex(self.page.inner_text("body"), r"uid \d|blob|voting|chunk")
        icons = [icon.get_attribute("href") for icon in self.page.locator("header nav use").all()]
        self.assertEqual(sorted(set(icons)), sorted(icons))
        self.follow("Buckets")
        self.click("Create bucket")
        self.fill({"Name": "everyday"})
        self.save("Create")
        self.follow("everyday")
        self.open_tab("Access")
        self.click("Create key")
        self.click("Create")
        self.sees("Copy the secret now")
        client = self.gateway.client(*self.front().locator("pre").all_inner_texts())
        for name in ["img/a", "logs/a"]:
            client.put_object(Bucket="everyday", Key=name, Body=b"content")
        self.save("Done")

        self.fill({"Prefix to publish": "/img/*"})
        self.save("Publish", confirm=True)
        base = self.page.locator(".copyable pre").inner_text()
        self.assertTrue(base.endswith("/everyday/"), base)
        self.assertEqual([200, 403], [fetch(base + name).status for name in ["img/a", "logs/a"]])
        self.check_page("admin-bucket-public")
        self.save("Unpublish", confirm=True)
        self.sees("This bucket is private")
        self.open_tab("Lifecycle")
        self.click("Add rule")
        self.fill({"Name": "old logs", "Prefix": "logs/", "Expire objects": "30"})
        self.click("Preview")
        self.sees("examined 1 entry")
        self.save("Add", confirm=True)
        self.follow("Edit")
        expect(self.page.locator("#edit")).to_be_visible()
        self.fill({"Expire objects": "60"})
        self.save("Save", confirm=True)
        self.sees("Expire objects after 60 days")
        self.check_page("admin-bucket")
        self.save("Delete", confirm=True)
        self.sees("No lifecycle rules")

        client.delete_object(Bucket="everyday", Key="logs/a")
        self.open_tab("Activity")
        expect(self.row("logs/a")).to_contain_text(keys_of(self.gateway, "everyday")[0]["accessKeyId"])
        self.assertNotRegex(self.page.inner_text("body"), r"uid \d")

    @extended
    def test_an_administrator_finds_what_uses_the_space(self) -> None:
        self.gateway.versioned_bucket("spacious", "a", "small/a", "video/raw/b")
        self.gateway.put("spacious", "video/raw/b", "video/c", body=bytes(1024))
        self.sign_in_as_administrator()
        self.follow("Usage")
        self.check_page("usage")
        self.follow("spacious")
        self.follow("Folder sizes")
        self.check_page("closed-bucket")
        self.save("Open read-only")
        self.assertEqual(["video/", "a", "small/"], self.names())
        expect(self.row("video/").get_by_role("cell")).to_have_text(["video/", "2", "7 B", "2.00 KiB"])
        self.check_page("folder-sizes")
        self.follow("video/")
        self.assertEqual(["raw/", "c"], self.names())
        self.follow("Objects")
        expect(self.page.locator("main").get_by_role("button", disabled=False)).to_have_text(
            ["Close bucket", "Open for writing", "Search", "Download ZIP"]
        )
        self.check_page("open-bucket")
        self.click("Download ZIP")
        with self.page.expect_download() as download:
            self.front().get_by_role("link", name="Download").click()
        self.assertIn(b"small/acontent", download.value.path().read_bytes())
        self.click("Close")
        self.fill({"Search by name": "small"})
        self.save("Search")
        self.follow("small/a")
        expect(self.page.get_by_label("Preview")).to_have_text("content")
        self.save("Close bucket")

    @extended
    def test_live_requests_say_why_one_failed_or_was_slow(self) -> None:
        gateway, name = self.gateway, "<img src=x>"
        gateway.bucket("watched")
        gateway.put("watched", name, body=bytes(3 << 20))
        gateway.admin("bucket", "set", "watched", "--bandwidth=1MiB")
        self.sign_in_as_administrator()
        self.page.goto("/admin/buckets/default/watched")
        self.open_tab("Activity", "Requests")
        self.sees("Watching: 0 requests")
        gateway.s3.list_buckets()
        gateway.read("watched", name)
        fetch(f"{gateway.endpoint}/watched/private")
        expect(self.row(name)).to_contain_text("The bucket is limited to 1.00 MiB per second")
        expect(self.row(name).locator(".number small").first).to_contain_text("Rate limit")
        expect(self.row("watched/private")).to_contain_text("AccessDenied")
        self.sees("Watching: 2 requests")
        self.check_page("live-requests")
        self.page.get_by_role("combobox", name="Show").select_option("errors")
        self.sees("Watching: 0 requests")
        gateway.keys("watched")
        fetch(f"{gateway.endpoint}/watched/again")
        self.sees("watched/again")
        self.click("Pause")
        self.sees("Paused: 1 request")

    @extended
    def test_a_phone_shows_the_files_at_once_and_a_key_the_way_to_administration(self) -> None:
        self.gateway.versioned_bucket("pocket", "a", "folder/b")
        self.page.set_viewport_size({"width": 375, "height": 667})
        self.sign_in("/buckets/pocket")
        self.assertLess(self.page.locator("#listing tbody").bounding_box()["y"], 380)
        for name, warns in [("a", False), ("folder/", True)]:
            self.select(name)
            self.click("Delete selected")
            self.assertEqual(warns, "selected folder" in self.front().inner_text())
            self.click("Cancel")
        self.click("Menu")
        self.sees("cairn admin console")
        self.check_page("menu")
        self.follow("Administration")
        self.sees("No access key opens these pages")
