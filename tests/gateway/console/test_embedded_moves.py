"""What the preview of a move promises, and how a move ends after an interruption or near a quota."""

import html
import json
import re
import unittest
from typing import Any

from harness import eventually
from pages import ROOT, BrowserTest, Session, embedded, extended
from playwright.sync_api import Route, expect

MIB = 1 << 20


def bulk(session: Session, bucket: str, operation: str, /, **form: str) -> str:
    """The text of a step's report."""
    reply = json.loads(session.send(f"/buckets/{bucket}/bulk/{operation}", form).text)
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", reply.get("html") or reply["error"])).split())


class Requests(unittest.TestCase):
    def test_a_rename_that_makes_one_key_too_long_is_refused(self) -> None:
        keys = ["a/short", "a/" + "x" * 1022]
        embedded().bucket("lengths", *keys)
        session = Session(embedded(), ROOT)
        for form in [{}, {"apply": "on"}]:
            self.assertIn("would have 1025 bytes", bulk(session, "lengths", "rename", folder="a/", name="ab", **form))
        self.assertEqual(keys, embedded().keys("lengths"))

    def test_a_folder_that_a_search_finds_is_selected_with_its_contents(self) -> None:
        embedded().bucket("found", "old/file")
        session = Session(embedded(), ROOT)
        for name, status in [("..", 400), ("a//b", 400), ("a/./b", 400), ("/", 400), ("old", 200)]:
            self.assertEqual(status, session.send("/buckets/found/folder", {"name": name}).status, name)
        rows = json.loads(session.send("/buckets/found/search", {"search": "old"}).text)["html"]
        self.assertEqual(["folder", "object"], re.findall(r'type="checkbox" name="(\w+)"', rows))
        self.assertIn("2 objects (7 B) will be deleted", bulk(session, "found", "delete", folder="old/", object="old/file"))

    def test_an_emptied_versioned_bucket_offers_a_rewind(self) -> None:
        embedded().versioned_bucket("vacated", "only")
        embedded().s3.delete_object(Bucket="vacated", Key="only")
        session = Session(embedded(), ROOT)
        self.assertRegex(session.send("/buckets/vacated").text, r'(?s)data-open="bulk-rewind".*Only deleted objects here')
        self.assertIn("No objects here", session.send("/buckets/vacated?prefix=other/").text)


class Moves(BrowserTest):
    def choices(self, label: str, expected: list[str]) -> None:
        options = self.front().locator(f"#{self.front().get_by_label(label).get_attribute('list')} option")
        eventually(
            "the choices are offered", lambda: options.evaluate_all("options => options.map(option => option.value)") == expected
        )

    def tenant(self, name: str, *buckets: str) -> tuple[dict[str, str], Any]:
        self.gateway.tenant(name, *buckets)
        key = self.gateway.key(f"--tenant={name}", "--whole-tenant")
        return key, self.gateway.client(key["key"], key["secret"])

    @extended
    def test_the_preview_names_conflicts_and_merged_folders(self) -> None:
        self.gateway.bucket("drafts", "new/one", "new/two")
        self.gateway.put("drafts", "old/one", body=b"another")
        self.sign_in("/buckets/drafts")
        self.select("new/")
        self.click("Rename")
        self.fill({"New name": "old"})
        for text in ["1 object (7 B) will be renamed", "old/ exists already", "1 will be skipped", "needs 7 B of free space"]:
            self.sees(text)
        expect(self.front().get_by_label("The first problems")).to_contain_text("new/one")
        self.check_page("rename-conflicts")
        self.fill({"New name": "free"})
        self.sees("2 objects (14 B) will be renamed")
        expect(self.front()).not_to_contain_text("exists already")

    def test_repeating_a_move_deletes_only_the_originals_of_identical_copies(self) -> None:
        gateway, s3 = self.gateway, self.gateway.s3
        conflicts = ["body", "metadata", "older", "tags", "type"]
        gateway.bucket("halfway", "to/older")
        gateway.put("halfway", *[f"from/{name}" for name in [*conflicts, "copied", "waiting"]])
        s3.copy_object(Bucket="halfway", Key="to/copied", CopySource="halfway/from/copied")
        gateway.put("halfway", "to/body", body=b"CONTENT")
        for name, difference in [
            ("metadata", {"Metadata": {"a": "b"}}),
            ("tags", {"Tagging": "a=b"}),
            ("type", {"ContentType": "a/b"}),
        ]:
            s3.put_object(Bucket="halfway", Key=f"to/{name}", Body=b"content", **difference)
        session, form = Session(gateway, ROOT), {"folder": "from/", "name": "to"}
        self.assertRegex(bulk(session, "halfway", "rename", **form), "1 original will be removed.*5 will be skipped")
        self.assertRegex(bulk(session, "halfway", "rename", **form, apply="on"), "1 object .* 1 original removed.*5 skipped")
        moved = [f"to/{name}" for name in sorted([*conflicts, "copied", "waiting"])]
        self.assertEqual([f"from/{name}" for name in conflicts] + moved, gateway.keys("halfway"))

        # A copy has nothing left to do.
        form = {"prefix": "to/", "object": "copied", "bucket": "halfway", "apply": "on"}
        self.assertIn("1 object (7 B) copied", bulk(session, "halfway", "copy", **form))
        self.assertIn("1 name needs no change", bulk(session, "halfway", "copy", **form))

    @extended
    def test_a_move_is_promised_only_if_the_quota_has_room_for_it(self) -> None:
        key, s3 = self.tenant("movers", "reels")
        for name, size in [("large", 3 * MIB), *[(f"clips/{number}", MIB) for number in range(3)]]:
            s3.put_object(Bucket="reels", Key=name, Body=bytes(size))
        self.gateway.admin("tenant", "set", "movers", "--size=7MiB")
        session = Session(self.gateway, key)
        eventually("the quota applies", lambda: "quota" in bulk(session, "reels", "rename", object="large", name="huge"))
        self.sign_in("/buckets/reels", key)
        self.select("large")
        self.click("Rename")
        self.fill({"New name": "huge"})
        self.sees("cannot be renamed: the size quota has no room for 3")
        expect(self.button("Rename")).to_be_disabled()
        self.check_page("rename-without-room")

        # There is room for one clip at a time.
        self.assertIn("while it runs", bulk(session, "reels", "rename", folder="clips/", name="cuts"))
        self.assertRegex(
            bulk(session, "reels", "rename", folder="clips/", name="cuts", apply="on"), r"^3 objects \S+ MiB\) renamed"
        )
        self.assertIn("quota", bulk(session, "reels", "copy", folder="cuts/", bucket="reels", destination="spare"))

        # The copy of an interrupted move has filled the quota.
        copy = {"prefix": "cuts/", "object": "0", "bucket": "reels", "destination": "final", "apply": "on"}
        eventually("the copy fits", lambda: "MiB) copied" in bulk(session, "reels", "copy", **copy))
        self.assertIn("will be renamed", bulk(session, "reels", "rename", folder="cuts/", name="final"))
        bulk(session, "reels", "rename", folder="cuts/", name="final", apply="on")
        names = [entry["Key"] for entry in s3.list_objects_v2(Bucket="reels")["Contents"]]
        self.assertEqual(["final/0", "final/1", "final/2", "large"], names)

        s3.put_bucket_versioning(Bucket="reels", VersioningConfiguration={"Status": "Enabled"})
        eventually(
            "the rename is refused", lambda: "cannot be renamed" in bulk(session, "reels", "rename", folder="final/", name="cuts")
        )

    @extended
    def test_the_quota_of_the_destination_bucket_must_hold_everything(self) -> None:
        self.gateway.bucket("roomy", "a/1", "a/2")
        self.gateway.bucket("cramped")
        session = Session(self.gateway, ROOT)
        for quota, reason in [("--size=10B", "no room for 14 B"), ("--size=none --objects=1", "too few objects")]:
            self.gateway.admin("bucket", "set", "cramped", *quota.split())
            eventually(
                "the quota applies", lambda reason=reason: reason in bulk(session, "roomy", "move", folder="a/", bucket="cramped")
            )

    @extended
    def test_a_destination_is_picked_and_leaving_the_page_asks_first(self) -> None:
        key, s3 = self.tenant("pickers", "inbox", "outbox")
        for bucket, name in [("inbox", "letter"), ("inbox", "spam/a"), ("outbox", "sent/may/a")]:
            s3.put_object(Bucket=bucket, Key=name, Body=b"text")
        self.sign_in("/buckets/inbox", key)
        self.select("letter")
        self.click("Move")
        self.choices("Destination bucket", ["inbox", "outbox"])
        self.choices("Destination folder", ["spam/"])
        self.fill({"Destination bucket": "outbox", "Destination folder": "sent/"})
        self.choices("Destination folder", ["sent/may/"])
        self.sees("outbox/sent/")

        held: list[Route] = []
        self.page.route("**/bulk/move", lambda route: held.append(route))
        self.click("Move")
        eventually("the move has started", lambda: self.page.wait_for_timeout(10) or held)
        self.page.once("dialog", lambda question: question.dismiss())
        with self.page.expect_event("dialog") as question:
            self.page.evaluate("setTimeout(() => location.assign('/'))")
        self.assertEqual("beforeunload", question.value.type)
        held[0].continue_()
        eventually("the move continues", lambda: self.page.wait_for_timeout(10) or len(held) > 1)
        held[1].continue_()
        self.sees("1 object (4 B) moved")
        expect(self.button("Close")).to_be_visible()
        self.page.on("dialog", lambda question: self.errors.append(question.type) or question.accept())
        self.save("Close")

    def test_only_granted_remotes_are_offered(self) -> None:
        key, _ = self.tenant("listeners", "events")
        for name, options in [("granted-hook", ["--tenant=listeners"]), ("foreign-hook", [])]:
            self.gateway.admin("remote", "add", name, f"--webhook={self.gateway.url}", *options)
            self.addCleanup(self.gateway.admin, "remote", "remove", name)
        self.sign_in("/buckets/events/notification", key)
        self.click("Add rule")
        self.choices("Destination", ["granted-hook"])

    def test_a_tab_acts_only_on_the_tenant_that_it_shows(self) -> None:
        (shown, own), (later, other) = self.tenant("first-tab", "twin"), self.tenant("second-tab", "twin")
        for s3 in [own, other]:
            s3.put_object(Bucket="twin", Key="report", Body=b"text")
        self.sign_in("/buckets/twin", shown)
        first, self.page = self.page, self.page.context.new_page()
        self.sign_in("/sign-in", later)
        self.page = first
        with self.page.expect_download() as download:
            self.page.get_by_label("Download report").click()
        self.assertIsNotNone(download.value.failure())
        self.select("report")
        self.click("Delete selected")
        self.sees("switched to another tenant. Reload the page.")
        expect(self.button("Delete")).to_be_disabled()

    @extended
    def test_a_conflict_is_found_beyond_the_first_listing(self) -> None:
        self.gateway.bucket("crowded", "a/0", "a/z", "a/zz")
        self.gateway.put("crowded", "b/z", *[f"b/m{number}" for number in range(1001)], body=b"other")
        preview = bulk(Session(self.gateway, ROOT), "crowded", "rename", folder="a/", name="b")
        self.assertRegex(preview, r"2 objects \(14 B\) will be renamed.*1 will be skipped.*a/z This name exists")
