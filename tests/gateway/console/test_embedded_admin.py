"""The pages of an administrator."""

import csv
import ctypes
from pathlib import Path

from harness import eventually
from pages import BrowserTest, Gateway, Session, extended
from playwright.sync_api import expect


def exchange(one: bytes, other: bytes) -> None:
    """Swaps two paths atomically. If a zone's directory were missing for a moment, the gateway could rebuild it there."""
    at_fdcwd, rename_exchange = -100, 2
    assert ctypes.CDLL(None).renameat2(at_fdcwd, one, at_fdcwd, other, rename_exchange) == 0


class Administration(BrowserTest):
    def test_a_link_works_once_and_shows_a_zone_fail_and_heal(self) -> None:
        self.gateway.bucket("backups")
        link = self.sign_in_as_administrator()
        self.sees("It is intact and has three copies")
        expect(self.page.locator(":is(.verdict, .notice):visible")).to_contain_text(["are on one file system"])
        expect(self.page.locator(":is(.verdict, .notice):visible")).to_have_count(1)
        self.check_page("overview-one-disk")
        expect(self.page.locator("#safety.warn strong")).to_have_text("Not if a disk fails")
        zone = self.page.get_by_label("Zone gland")
        Path("unplugged").touch()
        exchange(b"data/gland", b"unplugged")
        try:
            self.gateway.s3.put_object(Bucket="backups", Key="during", Body=bytes(1 << 20))
            expect(zone).to_contain_text("Rejected")
            self.sees("Readable, with less redundancy")
            self.check_page("overview-degraded")
        finally:
            exchange(b"data/gland", b"unplugged")
        self.sees("It is intact and has three copies")
        expect(zone).to_contain_text("Healthy")
        self.save("Sign out")
        self.page.goto(link)
        self.sees("expired or was already used")
        self.check_page("admin-sign-in")

    @extended
    def test_the_overview_opens_while_two_zones_are_lost(self) -> None:
        gateway = Gateway("broken", "--console-listen=127.0.0.1:0")
        self.addCleanup(gateway.process.kill)
        for zone in ["geneva", "gland"]:
            Path(zone).touch()
            exchange(f"broken/{zone}".encode(), zone.encode())
        self.page.goto(gateway.admin("console")["url"], wait_until="commit")
        self.sees("Writes are rejected")

    def test_manage_tenants_keys_quotas_the_trash_and_audits(self) -> None:
        gateway = self.gateway
        self.sign_in_as_administrator()
        self.follow("Tenants")
        self.click("Create tenant")
        self.fill({"Name": "research"})
        self.save("Create")
        self.check_page("tenants")
        with self.page.expect_navigation():
            self.row("research").get_by_role("link", name="Limits").click()
        self.click("Edit quota")
        self.fill({"Buckets": "1"})
        self.save("Save")

        gateway.admin("account", "create", "=1+1", "--tenant=research")
        owner = Session(gateway, gateway.key("--tenant=research", "--account==1+1", "--own-buckets"))
        self.assertEqual([200, 400], [owner.send("/buckets", {"name": name}).status for name in ["results", "too-many"]])
        gateway.operator_key("research", "results")
        self.page.goto("/admin/keys?tenant=research")
        self.click("Create key")
        for typed, offered in [("", ["*", "results"]), ("first, r", ["first, *", "first, results"])]:
            self.fill({"Buckets": typed})
            choices = self.page.locator("#create [name=buckets]").evaluate("input => [...input.list.options].map(o => o.value)")
            self.assertEqual(offered, choices)
        self.fill({"Description": "<b>reports</b>", "Buckets": "results", "Expires": "90 days"})
        self.click("Create")
        self.sees("Copy the secret now")
        self.check_page("new-key")
        session = Session(gateway, dict(zip(["key", "secret"], self.front().locator("pre").all_inner_texts(), strict=True)))
        self.save("Done")
        self.check_page("keys")
        self.assertEqual(200, session.send("/buckets/results").status)
        self.save("Delete", self.row("<b>reports</b>"), confirm=True)
        eventually("the session has ended", lambda: session.send("/buckets/results").status == 303)
        gateway.wait_for_log("console:uid .*revokeKey")

        self.page.goto("/admin/buckets?tenant=research")
        self.sees("Kubernetes: research/results")
        self.click("Quota")
        self.fill({"Size": "1.5 gib", "Objects": "10,000"})
        self.save("Save")
        self.check_page("admin-buckets")
        self.follow("Usage")
        with self.page.expect_download() as download:
            self.page.get_by_role("link", name="CSV").click()
        rows = csv.DictReader(download.value.path().read_text("utf-8-sig").splitlines())
        found = [(row["owner"], row["quota_bytes"]) for row in rows if row["tenant"] == "research"]
        self.assertEqual([("'=1+1", str(3 << 29))], found)

        self.page.goto("/admin/buckets/research/results/settings")
        self.save("Delete bucket", confirm=True)
        self.follow("Trash")
        self.check_page("trash")
        self.click("Restore")
        self.save("Restore")
        self.assertEqual(200, owner.send("/buckets/results").status)

        self.follow("History")
        self.page.goto("/admin/history?tenant=research")
        self.sees("Changed by RestoreBucket")
        self.fill({"Bucket": "results"})
        self.save("Search")
        self.sees("Changed by RestoreBucket")
        self.check_page("bucket-history")

        self.follow("Imports")
        self.check_page("imports")

        self.follow("Data audit")
        self.click("Start audit")
        self.save("Start")
        self.sees("Intact copies")
        self.check_page("audit")
