"""What the holder of a key does with buckets and objects. S3 confirms each result."""

import json
import random
from pathlib import Path

import av
from harness import LONG, eventually
from pages import BrowserTest, fetch
from playwright.sync_api import Route, expect

PICTURE = """<svg xmlns="http://www.w3.org/2000/svg" width="480" height="270"><script>localStorage.ran = 1</script>
    <path d="M0 0h480v270H0z" fill="#bde"/><path d="M0 270L150 70l90 120 70-70 170 150z" fill="#367"/></svg>"""


def write_album() -> Path:
    album = Path("album").absolute()
    (album / "notes").mkdir(parents=True)
    (album / "notes/été 1+1.txt").write_text("Grüezi <b>")
    (album / "alps.svg").write_text(PICTURE)
    with av.open(str(album / "film.webm"), "w") as film:
        stream = film.add_stream("libvpx", rate=1, width=64, height=48)
        film.mux(stream.encode(av.VideoFrame(64, 48, "yuv420p")) + stream.encode())
    return album


class Objects(BrowserTest):
    def test_create_a_bucket_then_upload_preview_and_share(self) -> None:
        self.page.goto("/")
        self.check_page("sign-in")
        self.sign_in("/")
        self.click("Create bucket")
        self.fill({"Name": "My Photos"})
        self.click("Create")
        self.sees("A bucket name has 3 to 63")
        self.check_page("create-bucket")
        self.fill({"Name": " photos "})
        self.save("Create")
        self.sees("No objects here")

        # A part has 8 MiB.
        parts = 13 if LONG else 2
        large = random.Random(1).randbytes((8 * parts - 4) << 20)
        self.upload("large.bin", large)
        self.sees("Files: 1 uploaded")
        self.assertTrue(self.gateway.read("photos", "large.bin") == large)
        self.assertRegex(self.gateway.s3.head_object(Bucket="photos", Key="large.bin")["ETag"], f'-{parts}"')
        drag = {"x": 600, "y": 400, "data": {"items": [], "files": [str(write_album())], "dragOperationsMask": 1}}
        mouse = self.page.context.new_cdp_session(self.page)
        for step in ["dragEnter", "dragOver", "drop"]:
            mouse.send("Input.dispatchDragEvent", {"type": step, **drag})
        self.sees("Files: 4 uploaded")
        self.page.locator("#pick-folder").set_input_files("album/notes")
        expect(self.page.locator("tbody .name")).to_have_text(["album/", "notes/", "large.bin"])
        self.check_page("folder")

        self.page.goto("/buckets/photos/object?key=album/alps.svg")
        expect(self.page.locator(".preview img")).to_have_js_property("naturalWidth", 480)
        self.assertIsNone(self.page.evaluate("localStorage.ran"))
        self.page.goto("/buckets/photos/object?key=album/film.webm")
        expect(self.page.locator("video")).to_have_js_property("videoWidth", 64)
        for name in ["album", "notes/", "été 1+1.txt"]:
            self.follow(name)
        self.sees("Grüezi <b>")
        with self.page.expect_download() as download:
            self.page.get_by_role("link", name="Download").click()
        self.assertEqual(("été 1+1.txt", "Grüezi <b>"), (download.value.suggested_filename, download.value.path().read_text()))
        self.click("Share")
        self.click("Create link")
        self.assertEqual("Grüezi <b>", fetch(self.front().locator("pre").inner_text()).text)
        self.check_page("share")
        for name, path in [("buckets", "/"), ("connect", "/connect?bucket=photos")]:
            self.page.goto(path)
            self.sees("photos")
            self.check_page(name)

    def test_an_upload_asks_before_it_replaces_and_can_be_cancelled(self) -> None:
        self.gateway.bucket("inbox", "a.txt")
        self.sign_in("/buckets/inbox")
        # As if another client had written the object just after the page looked for it.
        self.page.route("**/upload/check?*", lambda route: route.fulfill(json={"exists": False}))
        for answer, outcome, content in [("Cancel", "1 skipped", b"content"), ("Replace", "1 uploaded", b"new")]:
            self.upload("a.txt", b"new")
            self.click(answer, self.page.get_by_role("alertdialog"))
            self.sees(outcome)
            self.assertEqual(content, self.gateway.read("inbox", "a.txt"))
        self.page.unroute_all()
        self.limit_uploads(20_000)
        self.upload("slow.bin", bytes(17 << 20))
        eventually("the upload has started", lambda: self.gateway.s3.list_multipart_uploads(Bucket="inbox").get("Uploads"))
        self.check_page("uploading")
        self.click("Cancel")
        self.sees("1 cancelled")
        self.assertNotIn("Uploads", self.gateway.s3.list_multipart_uploads(Bucket="inbox"))

    def test_a_failed_upload_is_counted_and_retried(self) -> None:
        self.gateway.bucket("resumed")
        self.sign_in("/buckets/resumed")
        self.page.context.clear_cookies()
        self.upload("late.txt", b"late")
        self.sees("Files: 1 failed")
        self.check_page("upload-failed")
        first = self.page
        with first.context.expect_page() as opened:
            first.get_by_role("link", name="Sign in again in a new tab").click()
        self.page = opened.value
        self.page.wait_for_url(lambda url: "/sign-in?next=" in url)
        self.sign_in(self.page.url)
        self.page.close()
        self.page = first
        self.click("Retry failed")
        self.sees("Files: 1 uploaded")

        def lose_response(route: Route) -> None:
            self.gateway.put("resumed", "lost.txt", body=b"lost")
            route.abort()

        self.page.route("**/upload?*", lose_response, times=1)
        self.upload("lost.txt", b"lost")
        self.sees("Files: 2 uploaded")
        self.assertEqual(["late.txt", "lost.txt"], self.gateway.keys("resumed"))

        link = self.page.get_by_label("Download lost.txt")
        link.wait_for()
        self.page.context.clear_cookies()
        with self.page.expect_download() as download:
            link.click()
        self.assertIsNotNone(download.value.failure())

    def test_restore_tag_and_lock_a_version(self) -> None:
        s3, name = self.gateway.s3, {"Bucket": "records", "Key": "plan.txt"}
        s3.create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
        s3.put_object(**name, Body=b"first", ServerSideEncryption="AES256")
        s3.put_object(**name, Body=b"the second")
        self.sign_in("/buckets/records/object?key=plan.txt")
        self.save("Delete", self.page.locator(".heading"), confirm=True)
        self.follow("Show deleted and versions")
        with self.page.expect_navigation():
            self.row("Delete marker").get_by_role("link").click()
        self.save("Restore", self.row("5 B"))
        self.fill({"Name of tag 1": "team", "Value of tag 1": "=1+1"})
        self.save("Save tags")
        self.save("Place legal hold")
        self.click("Set retention")
        self.fill({"Until": "2099-01-31"})
        self.save("Save", confirm=True)
        found = s3.get_object(**name)
        self.assertEqual((b"first", "AES256"), (found["Body"].read(), found["ServerSideEncryption"]))
        self.assertEqual(("ON", 2099), (found["ObjectLockLegalHoldStatus"], found["ObjectLockRetainUntilDate"].year))
        self.assertEqual([{"Key": "team", "Value": "=1+1"}], s3.get_object_tagging(**name)["TagSet"])
        self.check_page("object")

    def test_publishing_gives_a_later_user_of_a_name_nothing(self) -> None:
        """A7."""
        self.gateway.bucket("named", "img/a", "private")
        principal = {"AWS": "arn:aws:iam::default:user/successor"}
        statement = {"Effect": "Allow", "Principal": principal, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::named/*"}
        self.gateway.s3.put_bucket_policy(Bucket="named", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        for command in ["create", "delete", "create"]:
            self.gateway.admin("user", command, "successor")
        self.sign_in("/buckets/named/access")
        self.fill({"Prefix to publish": "img/"})
        self.save("Publish", confirm=True)
        self.sees("it stands for an earlier user of that name")
        self.assertFalse(self.gateway.admin("access", "explain", "named/private", "--user=successor")["allowed"])

    def test_publish_a_prefix_and_edit_the_configuration(self) -> None:
        s3 = self.gateway.s3
        self.gateway.bucket("website", "img/a", "private")
        self.sign_in("/buckets/website/access")
        self.fill({"Prefix to publish": "img/"})
        self.save("Publish", confirm=True)
        expect(self.page.locator("h1")).to_contain_text("Public")
        base = self.page.locator(".copyable pre").inner_text()
        self.assertEqual([200, 403], [fetch(base + key).status for key in ["img/a", "private"]])
        self.fill({"Bucket policy": '{\n"Statement": [}'})
        self.click("Save policy", confirm=True)
        self.sees("line 2")
        self.check_page("access")
        exported = s3.get_bucket_policy(Bucket="website")["Policy"].replace("\n", "")
        self.fill({"Bucket policy": json.dumps({"Policy": exported})})
        self.save("Save policy", confirm=True)
        self.assertEqual(exported, s3.get_bucket_policy(Bucket="website")["Policy"])
        self.save("Unpublish", confirm=True)
        self.assertEqual(403, fetch(base + "img/a").status)

        self.follow("Lifecycle")
        self.click("Add rule")
        self.fill({"Name": "old images", "Prefix": "img/", "Expire objects": "30"})
        self.click("Preview")
        self.sees("would delete 0 versions")
        self.save("Add", confirm=True)
        self.sees("Expire objects after 30 days")
        self.page.get_by_text("Edit as XML").click()
        document = self.page.get_by_label("XML document").input_value()
        for days, result in [("<Days>30</Day>", "Line "), ("<Date>2020-01-01T00:00:00Z</Date>", "would delete 1 version (7 B)")]:
            self.fill({"XML document": document.replace("<Days>30</Days>", days)})
            self.click("Preview")
            self.sees(result)
        self.check_page("lifecycle")
        [rule] = s3.get_bucket_lifecycle_configuration(Bucket="website")["Rules"]
        self.assertEqual(({"Prefix": "img/"}, {"Days": 30}), (rule["Filter"], rule["Expiration"]))
        self.save("Delete", confirm=True)
        self.sees("No lifecycle rules")

        self.open_tab("Settings", "CORS")
        self.click("Add rule")
        self.fill({"Origins": "https://app.example.org/"})
        self.save("Add")
        self.assertEqual(["https://app.example.org"], s3.get_bucket_cors(Bucket="website")["CORSRules"][0]["AllowedOrigins"])
        self.check_page("cors")
        self.page.get_by_text("Edit as XML").click()
        rules = [{"AllowedMethods": ["PUT"], "AllowedOrigins": ["https://pasted.example"], "ExposeHeaders": ["ETag"]}]
        self.fill({"XML document": json.dumps(rules).replace("ExposeHeaders", "ExposedHeaders")})
        self.click("Save rules", confirm=True)
        self.sees("Did you mean ExposeHeaders?")
        self.fill({"XML document": json.dumps(rules, indent=4)})
        self.save("Save rules", confirm=True)
        self.assertEqual(rules, s3.get_bucket_cors(Bucket="website")["CORSRules"])
        s3.delete_bucket_cors(Bucket="website")
        self.click("Delete", confirm=True)
        self.sees("has changed since this page was loaded")

        self.follow("Settings")
        self.save("Enable versioning")
        self.page.get_by_label("Default encryption").select_option("AES256")
        self.save("Save encryption")
        self.assertLessEqual({"VersionId", "ServerSideEncryption"}, set(s3.put_object(Bucket="website", Key="new")))
        self.click("Delete bucket", confirm=True)
        self.sees("The bucket is not empty")
        self.check_page("settings")
