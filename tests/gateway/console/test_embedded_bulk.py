"""Operations on many objects: undo, search, ZIP, copy and move. S3 confirms each result."""

import json
import time
import zipfile
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from harness import LONG, eventually
from pages import ROOT, BrowserTest, Session, extended
from playwright.sync_api import Route, expect


class Undo(BrowserTest):
    time_zone = "Asia/Kolkata"

    def versions(self, bucket: str) -> int:
        listing = self.gateway.s3.list_object_versions(Bucket=bucket)
        return len(listing.get("Versions", []) + listing.get("DeleteMarkers", []))

    def test_a_deleted_folder_is_restored_in_four_clicks(self) -> None:
        # Both sizes take more than one step.
        keys = [f"scans/{number:04}" for number in range(3000 if LONG else 260)]
        self.gateway.versioned_bucket("archive", "scans.txt", *keys)
        self.sign_in("/buckets/archive")
        self.select("scans/")
        self.click("Delete selected")
        self.sees(f"and {len(keys) - 5:,} more")
        self.check_page("delete")
        self.apply("Delete", f"{len(keys):,} objects (", "KiB) deleted")
        self.check_page("deleted")
        self.save("Close")
        self.assertEqual(["scans.txt"], self.gateway.keys("archive"))

        self.follow("Show deleted and versions")
        self.select("scans/")
        self.click("Restore selected")
        self.apply("Restore", f"{len(keys):,} objects (", "KiB) restored")
        self.assertEqual(["scans.txt", *keys], self.gateway.keys("archive"))
        self.save("Close")
        self.click("Restore all")
        self.sees("There is nothing to restore")
        expect(self.button("Restore")).to_be_disabled()
        self.check_page("restore")

    def test_work_continues_after_a_failure_and_can_be_stopped(self) -> None:
        self.gateway.bucket("scratch", *[f"tmp/{number:03}" for number in range(760)])
        self.sign_in("/buckets/scratch")
        self.select("tmp/")
        self.click("Delete selected")
        self.sees("760 objects")
        steps: list[Route] = []
        self.page.route("**/bulk/delete", lambda route: steps.append(route))

        def step(number: int) -> Route:
            eventually("the page has sent the step", lambda: self.page.wait_for_timeout(10) or len(steps) > number)
            return steps[number]

        self.click("Delete")
        step(0).continue_()
        step(1).continue_()
        step(2).abort()
        self.sees("The gateway did not respond.")
        self.sees("250 objects")
        self.click("Delete")
        held = step(3)
        self.click("Stop")
        self.page.wait_for_timeout(100)
        held.continue_()
        self.sees("Stopped.")
        self.sees("500 objects")
        self.check_page("stopped")
        self.assertEqual(260, len(self.gateway.keys("scratch")))

    def test_a_deletion_whose_response_was_lost_can_be_undone(self) -> None:
        self.gateway.versioned_bucket("minutes", "may/a", "may/b")
        self.sign_in("/buckets/minutes")
        self.select("may/")
        self.click("Delete selected")
        self.sees("2 objects")

        def lose_the_first_change(route: Route) -> None:
            response = route.fetch()
            if self.gateway.keys("minutes"):
                route.fulfill(response=response)
            else:
                route.abort()

        self.page.route("**/bulk/delete", lose_the_first_change)
        self.click("Delete")
        self.sees("The gateway did not respond.")
        expect(self.button("Undo")).to_be_visible()
        self.page.unroute("**/bulk/delete")
        # A new start time would now be later than the delete markers.
        time.sleep(1.1)
        self.click("Delete")
        self.sees("changes that are not counted here")
        self.undo("2 objects (", "B) restored")
        self.assertEqual(["may/a", "may/b"], self.gateway.keys("minutes"))

    def test_undo_rewind_and_empty(self) -> None:
        gateway, s3 = self.gateway, self.gateway.s3
        gateway.bucket("ledger", "d/null")
        gateway.versioned_bucket("ledger", "d/changed", "d/deleted", "d/old", "d/tagged")
        s3.delete_object(Bucket="ledger", Key="d/old")
        # The form has whole seconds.
        time.sleep(1.1)
        before = datetime.now(ZoneInfo(self.time_zone))
        # More versions of one key than a step lists.
        s3.delete_objects(Bucket="ledger", Delete={"Objects": [{"Key": "d/changed"}] * 300})
        gateway.put("ledger", "d/changed", "d/new\n", body=b"ransom")
        s3.put_object(Bucket="ledger", Key="d/tagged", Body=b"content", Tagging="owned=yes")
        s3.delete_object(Bucket="ledger", Key="d/deleted")
        damaged = gateway.keys("ledger")

        self.sign_in("/buckets/ledger")
        self.click("Rewind")
        self.fill({"Time to return to": "2001-01-01T10:00"})
        self.sees("would remove every object")
        self.fill({"Time to return to": f"{before:%Y-%m-%dT%H:%M:%S}".removesuffix(":00")})
        self.sees("1 newer object will be hidden")
        self.check_page("rewind")
        self.apply("Rewind", "3 objects (21 B) will be", "3 objects (21 B) returned")
        self.assertEqual(["d/changed", "d/deleted", "d/null", "d/tagged"], gateway.keys("ledger"))
        self.assertEqual(b"content", gateway.read("ledger", "d/changed"))
        self.assertEqual([], s3.get_object_tagging(Bucket="ledger", Key="d/tagged")["TagSet"])
        repeated = Session(gateway, ROOT).send("/buckets/ledger/bulk/rewind", {"time": before.isoformat()})
        self.assertIn("nothing to rewind", repeated.text)
        self.undo("will be returned", "3 objects (19 B) returned")
        self.assertEqual((damaged, b"ransom"), (gateway.keys("ledger"), gateway.read("ledger", "d/changed")))
        self.save("Close")

        # Undoing a deletion does not bring back what was deleted earlier.
        time.sleep(1.1)
        self.select("d/")
        self.click("Delete selected")
        self.apply("Delete", "4 objects", "B) deleted")
        self.undo("will be restored", "B) restored")
        self.assertEqual(damaged, gateway.keys("ledger"))

        s3.create_multipart_upload(Bucket="ledger", Key="abandoned")
        self.page.goto("/buckets/ledger/settings")
        self.click("Empty bucket")
        self.fill({"Bucket name": "other"})
        self.apply("Empty", "1 incomplete upload will be aborted", "Enter the bucket's name")
        self.fill({"Bucket name": "ledger"})
        self.click("Empty")
        self.sees("1 incomplete upload aborted")
        # The dialog shows its counts while it is still deleting.
        expect(self.button("Close")).to_be_visible()
        self.check_page("emptied")
        self.assertEqual(0, self.versions("ledger"))
        self.save("Close")
        self.save("Delete bucket", confirm=True)

    def test_only_an_administrator_rewinds_a_bucket_without_versioning(self) -> None:
        gateway, url = self.gateway, "/admin/buckets/default/plain"
        bodies = {"d/deleted": bytes(range(256)) * 1024, "d/overwritten": b"good"}
        gateway.bucket("plain")
        gateway.admin("bucket", "set", "plain", "--undo-period=1d")
        for key, body in bodies.items():
            gateway.put("plain", key, body=body)
        # The form has whole seconds.
        time.sleep(1.1)
        before = datetime.now(ZoneInfo(self.time_zone))
        moment = {"Time to return to": f"{before:%Y-%m-%dT%H:%M:%S}".removesuffix(":00")}
        gateway.s3.delete_object(Bucket="plain", Key="d/deleted")
        gateway.put("plain", "d/overwritten", "d/new", body=b"ransom")

        form = {"time": before.isoformat(), "apply": "on"}
        with_key, reader = Session(gateway, ROOT), gateway.administrator()
        self.assertNotIn("bulk-rewind", with_key.send("/buckets/plain").text)
        self.assertIn("versioning is enabled", with_key.send("/buckets/plain/bulk/rewind", form).text)
        self.assertEqual(400, with_key.send("/buckets/plain/bulk/rewind", form | {"only": "d/deleted"}).status)
        self.assertNotIn("returned to", with_key.send(f"{url}/bulk/rewind", form).text)
        self.assertEqual(200, reader.send(f"{url}/open", {}).status)
        self.assertEqual(403, reader.send(f"{url}/bulk/rewind", form).status)
        self.assertEqual((["d/new", "d/overwritten"], b"ransom"), (gateway.keys("plain"), gateway.read("plain", "d/overwritten")))

        self.sign_in_as_administrator()
        self.page.goto(url)
        self.save("Open for writing")
        self.page.goto(f"{url}/object?key=d/overwritten")
        self.click("Rewind")
        self.fill(moment)
        self.apply("Rewind", "1 object (4 B) will be", "1 object (4 B) returned")
        self.assertEqual((["d/new", "d/overwritten"], b"good"), (gateway.keys("plain"), gateway.read("plain", "d/overwritten")))
        self.undo("1 object (6 B) will be", "1 object (6 B) returned")

        for key in gateway.keys("plain"):
            gateway.s3.delete_object(Bucket="plain", Key=key)
        self.page.goto(f"{url}?prefix=d/")
        self.click("Rewind")
        self.fill(moment | {"Only this object": "deleted"})
        self.sees("1 object (")
        self.fill({"Only this object": ""})
        self.sees("has every version of that time")
        self.apply("Rewind", "2 objects (", "KiB) returned")
        self.assertEqual(bodies, {key: gateway.read("plain", key) for key in gateway.keys("plain")})

    def test_a_rewind_is_exact_and_keeps_acls_that_the_key_may_set(self) -> None:
        gateway, s3 = self.gateway, self.gateway.s3
        s3.create_bucket(Bucket="exact", ObjectOwnership="ObjectWriter")
        s3.delete_public_access_block(Bucket="exact")
        s3.put_bucket_versioning(Bucket="exact", VersioningConfiguration={"Status": "Enabled"})
        s3.put_object(Bucket="exact", Key="a", Body=b"good", ACL="public-read")
        time.sleep(0.02)
        form = {"time": datetime.now(UTC).isoformat(), "apply": "on"}
        grants = s3.get_object_acl(Bucket="exact", Key="a")["Grants"]
        time.sleep(0.02)
        s3.put_object(Bucket="exact", Key="a", Body=b"ransom")
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::exact/*"}
        statement = deny | {"Condition": {"StringEquals": {"s3:x-amz-acl": "public-read"}}}
        s3.put_bucket_policy(Bucket="exact", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        self.assertIn("1 failed", Session(gateway, ROOT).send("/buckets/exact/bulk/rewind", form).text)
        s3.delete_bucket_policy(Bucket="exact")
        Session(gateway, ROOT).send("/buckets/exact/bulk/rewind", form)
        self.assertEqual((b"good", grants), (gateway.read("exact", "a"), s3.get_object_acl(Bucket="exact", Key="a")["Grants"]))

    def test_a_key_that_cannot_delete_versions_restores_with_a_copy(self) -> None:
        gateway = self.gateway
        gateway.s3.create_bucket(Bucket="guarded", ObjectLockEnabledForBucket=True)
        gateway.s3.put_object(Bucket="guarded", Key="a", Body=b"held", ObjectLockLegalHoldStatus="ON")
        gateway.s3.delete_object(Bucket="guarded", Key="a")
        session = Session(gateway, gateway.key("--bucket=guarded", "--no-delete"))
        self.assertIn("1 object (4 B) restored", session.send("/buckets/guarded/bulk/restore", {"apply": "on"}).text)
        self.assertEqual((b"held", 3), (gateway.read("guarded", "a"), self.versions("guarded")))
        gateway.s3.delete_object(Bucket="guarded", Key="a")
        self.sign_in("/buckets/guarded/settings")
        self.click("Empty bucket")
        self.fill({"Bucket name": "guarded"})
        self.apply("Empty", "2 versions", "1 failed")
        # The locked version stays deleted.
        self.assertEqual((2, []), (self.versions("guarded"), gateway.keys("guarded")))

    def test_a_restore_never_deletes_the_null_version(self) -> None:
        gateway, s3 = self.gateway, self.gateway.s3
        gateway.versioned_bucket("suspended", "a")
        s3.put_bucket_versioning(Bucket="suspended", VersioningConfiguration={"Status": "Suspended"})
        s3.delete_object(Bucket="suspended", Key="a")
        Session(gateway, ROOT).send("/buckets/suspended/bulk/restore", {"apply": "on"})
        self.assertEqual((b"content", 2), (gateway.read("suspended", "a"), self.versions("suspended")))


class Find(BrowserTest):
    time_zone = "Asia/Kolkata"

    @extended
    def test_page_sort_select_and_search(self) -> None:
        self.gateway.bucket("logs", "days/deep/Zürich Report.PDF", *[f"days/{number:03}" for number in range(103)])
        self.gateway.put("logs", "days/101", body=bytes(5000))
        self.sign_in("/buckets/logs?prefix=days/")
        written = self.gateway.s3.head_object(Bucket="logs", Key="days/000")["LastModified"]
        expect(self.page.locator("tbody time").first).to_contain_text(f"{written.astimezone(ZoneInfo(self.time_zone)):%F %R}")
        self.select("010")
        self.page.get_by_label("Select 099").click(modifiers=["Shift"])
        self.sees("90 selected")
        expect(self.button("Delete selected")).to_be_in_viewport()
        self.check_page("selection")
        self.button("Delete selected").focus()
        with self.page.expect_navigation():
            self.page.keyboard.press("Tab")
            self.page.keyboard.press("Enter")
        self.assertEqual(["deep/", "100", "101", "102"], self.names())
        self.follow("Previous page")
        self.assertEqual(100, len(self.names()))
        self.follow("Size")
        self.assertEqual(["deep/", "101", "000"], self.names()[:3])
        self.follow("Next page")
        self.assertEqual(["098", "099", "100", "102"], self.names())

        self.fill({"Search by name": " zÜRICH r"})
        self.save("Search")
        self.sees("1 match in 104 names. The search is complete.")
        self.assertEqual(["deep/Zürich Report.PDF"], self.names())
        self.fill({"Search by name": "*01*"})
        self.save("Search")
        self.sees("12 matches")
        for _ in range(2):
            self.click("Size")
        self.assertEqual("101", self.names()[0])
        self.check_page("search")
        self.page.get_by_label("Kind of search").select_option("Starts with")
        self.fill({"Search by name": "04"})
        self.save("Search")
        self.assertEqual([f"04{digit}" for digit in range(10)], self.names())
        self.click("New folder")
        self.fill({"Name": "weeks"})
        self.save("Create")
        self.assertIn("days/weeks/", self.gateway.keys("logs"))


class Move(BrowserTest):
    def test_a_zip_stays_in_its_folder_and_names_what_it_lacks(self) -> None:
        gateway = self.gateway
        gateway.bucket("papers", "d/../../up", "d//root", "d/c:\\w", "d/été", "d/été/b", "d/secret", "other")
        gateway.put("papers", "d/", "d/empty/", "d/zero", body=b"")
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::papers/d/secret"}
        gateway.s3.put_bucket_policy(Bucket="papers", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        self.sign_in("/buckets/papers")
        self.select("d/")
        self.click("Download ZIP")
        self.sees("1 will be missing")
        self.check_page("zip")
        with self.page.expect_download() as download:
            self.front().get_by_role("link", name="Download").click()
        self.assertEqual("d.zip", download.value.suggested_filename)
        with zipfile.ZipFile(download.value.path()) as archive:
            files = {name: archive.read(name) for name in archive.namelist()}
        self.assertIn(b'"d/secret": Access denied', files.pop("MISSING FILES.txt"))
        expected = dict.fromkeys(["d/__/__/up", "d/_/root", "d/c__w", "d/été", "d/été (folder)/b"], b"content")
        self.assertEqual({**expected, "d/": b"", "d/empty/": b"", "d/zero": b""}, files)

    @extended
    def test_a_rate_limit_only_slows_a_move_down(self) -> None:
        names = [f"{number:02}" for number in range(20)]
        self.gateway.bucket("metered", *[f"a/{name}" for name in names])
        self.gateway.admin("bucket", "set", "metered", "--requests=20")
        form = {"folder": "a/", "name": "b", "apply": "on"}
        self.assertIn("20 objects (140 B) renamed", Session(self.gateway, ROOT).send("/buckets/metered/bulk/rename", form).text)
        self.gateway.admin("bucket", "set", "metered", "--requests=none")
        self.assertEqual([f"b/{name}" for name in names], self.gateway.keys("metered"))

    def test_a_move_that_cannot_delete_reports_its_copies(self) -> None:
        self.gateway.bucket("vault", "a")
        session = Session(self.gateway, self.gateway.key("--bucket=vault", "--no-delete"))
        report = session.send("/buckets/vault/bulk/rename", {"object": "a", "name": "b", "apply": "on"}).text
        self.assertIn("1 object copied, but not removed", report)
        self.assertEqual(["a", "b"], self.gateway.keys("vault"))

    def test_copy_move_and_rename_lose_nothing(self) -> None:
        gateway = self.gateway
        gateway.bucket("desk", "in/taken", "in/pinned", "in/a+b c\n")
        gateway.bucket("shelf")
        gateway.put("desk", "out/in/taken", body=b"older")
        details = {"Metadata": {"by": "me"}, "ContentType": "text/csv", "ServerSideEncryption": "AES256"}
        gateway.s3.put_object(Bucket="desk", Key="note", Body=b"note", Tagging="a=b", **details)
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::desk/out/in/pinned"}
        gateway.s3.put_bucket_policy(Bucket="desk", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        self.sign_in("/buckets/desk")
        self.select("in/")
        self.click("Move")
        self.fill({"Destination folder": "/"})
        self.sees("same as the source")
        self.fill({"Destination folder": "in/sub"})
        self.sees("overlaps the selected folder")
        self.fill({"Destination folder": " /out"})
        self.sees("desk/out/")
        self.check_page("move")
        self.apply("Move", "2 objects (14 B) will be moved", "1 object (7 B) moved")
        for text in ["1 skipped", "This name exists already", "1 failed", "Access denied"]:
            self.sees(text)
        self.check_page("moved")
        self.save("Close")
        self.assertEqual(["in/pinned", "in/taken", "note", "out/in/a+b c\n", "out/in/taken"], gateway.keys("desk"))
        self.assertEqual(b"older", gateway.read("desk", "out/in/taken"))

        for old, new in [("note", "memo"), ("out/", "done")]:
            self.select(old)
            self.click("Rename")
            expect(self.front().get_by_label("New name")).to_have_value(old.rstrip("/"))
            self.fill({"New name": new})
            self.apply("Rename", f"desk/{new}", "B) renamed")
            self.save("Close")
        self.select("memo", "done/")
        self.click("Copy")
        self.fill({"Destination bucket": "shelve"})
        self.sees("There is no bucket named shelve")
        self.fill({"Destination bucket": "shelf"})
        self.apply("Copy", "shelf/", "3 objects (16 B) copied")
        self.assertEqual(["done/in/a+b c\n", "done/in/taken", "memo"], gateway.keys("shelf"))
        self.assertEqual(5, len(gateway.keys("desk")))
        copy = gateway.s3.get_object(Bucket="shelf", Key="memo")
        self.assertEqual((details, 1), ({name: copy[name] for name in details}, copy["TagCount"]))


class Uploads(BrowserTest):
    @extended
    def test_text_gets_a_charset_and_the_list_keeps_its_selection(self) -> None:
        self.gateway.bucket("texts", "first")
        self.sign_in("/buckets/texts")
        self.page.get_by_label("Select first").press("Space")
        for name, encoding, stored in [
            ("new.txt", "utf-8", "text/plain; charset=utf-8"),
            ("old.txt", "latin-1", "text/plain"),
            ("README", "utf-8", "text/plain; charset=utf-8"),
        ]:
            file = {"name": name, "mimeType": "text/plain" if "." in name else "", "buffer": "Grüezi".encode(encoding)}
            if file["mimeType"]:
                self.page.locator("#pick-files").set_input_files(file)
            else:
                self.upload(name, file["buffer"])
            expect(self.row(name)).to_be_visible()
            self.assertEqual(stored, self.gateway.s3.head_object(Bucket="texts", Key=name)["ContentType"])
        expect(self.page.get_by_label("Select first")).to_be_checked()
        self.sees("1 selected")

    @extended
    def test_an_upload_continues_on_other_pages_and_others_can_be_aborted(self) -> None:
        gateway, s3 = self.gateway, self.gateway.s3
        gateway.versioned_bucket("video", "raw/a")
        gateway.bucket("elsewhere")
        for key in ["abandoned", "forgotten"]:
            upload = s3.create_multipart_upload(Bucket="elsewhere", Key=key)["UploadId"]
            s3.upload_part(Bucket="elsewhere", Key=key, UploadId=upload, PartNumber=1, Body=bytes(2048))
        self.sign_in("/buckets/video?prefix=raw/")
        self.limit_uploads(20_000)
        self.upload("long.bin", bytes(9 << 20))
        eventually("the upload has started", lambda: s3.list_multipart_uploads(Bucket="video").get("Uploads"))
        self.follow("Buckets")
        self.page.wait_for_url(gateway.url + "/")
        self.fill({"Bucket name": "elsew"})
        self.save("Search")
        for link in ["elsewhere", "Incomplete uploads", "Objects"]:
            self.follow(link)
        self.page.go_back()
        expect(self.row("abandoned")).to_contain_text("2.00 KiB")
        self.check_page("incomplete-uploads")
        self.click("Abort", self.row("abandoned"), confirm=True)
        self.sees("Upload aborted")
        self.click("Abort all")
        self.apply("Abort", "1 incomplete upload will be aborted", "1 incomplete upload aborted")
        self.click("Close")
        self.sees("No incomplete uploads")
        self.assertNotIn("Uploads", s3.list_multipart_uploads(Bucket="elsewhere"))
        self.sees("Files: 1 remaining")
        self.limit_uploads(-1)
        self.sees("Files: 1 uploaded")
        self.assertEqual((["raw/a", "raw/long.bin"], []), (gateway.keys("video"), gateway.keys("elsewhere")))
