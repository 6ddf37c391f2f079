"""The forms of a bucket's configuration do what the user meant, or say what is wrong."""

import json
from pathlib import Path

from harness import serve_http
from pages import ROOT, SANDBOX, BrowserTest, Webhook, extended, fetch
from playwright.sync_api import expect


class Forms(BrowserTest):
    def confirm(self, name: str, question: str) -> None:
        self.click(name)
        dialog = self.page.get_by_role("alertdialog")
        expect(dialog).to_contain_text(question)
        self.save(name, dialog)

    def test_publishing_corrects_the_prefix_and_counts_its_objects(self) -> None:
        self.gateway.bucket("gallery", "img/a", "img/b", "/odd/a")
        url = self.gateway.announced("serves S3") + "/gallery/"
        self.sign_in("/buckets/gallery/access")
        for typed in ["img/*", "/img/", "img/ "]:
            self.fill({"Prefix to publish": typed})
            self.confirm("Publish", "start with “img/”, including future ones. 2 objects match now.")
            self.assertEqual([200, 403], [fetch(url + key).status for key in ["img/a", "/odd/a"]], typed)
            self.gateway.s3.delete_bucket_policy(Bucket="gallery")
        for typed, question in [("/odd/", "“/odd/”, including future ones. 1 object matches"), ("imgs/", "No object matches")]:
            self.fill({"Prefix to publish": typed})
            self.confirm("Publish", question)
        for typed in ["*.jpg", "/*"]:
            self.fill({"Prefix to publish": typed})
            self.click("Publish")
            self.sees(f"No name starts with “{typed}”")

    def test_typed_text_keeps_its_revision_across_back_and_the_save_of_another_form(self) -> None:
        def denying(name: str) -> str:
            deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::drafted/{name}"}
            return json.dumps({"Version": "2012-10-17", "Statement": [deny]})

        self.gateway.bucket("drafted")
        self.sign_in("/buckets/drafted/access")
        self.fill({"Bucket policy": denying("mine")})
        self.save("Save block", confirm=True)
        expect(self.page.get_by_label("Bucket policy")).to_have_value(denying("mine"))
        self.open_tab("Lifecycle")
        self.gateway.s3.put_bucket_policy(Bucket="drafted", Policy=denying("theirs"))
        self.page.go_back()
        expect(self.page.get_by_label("Bucket policy")).to_have_value(denying("mine"))
        self.save("Save block", confirm=True)
        expect(self.page.get_by_label("Bucket policy")).to_have_value(denying("mine"))
        self.click("Save policy", confirm=True)
        self.sees("has changed since this page was loaded")
        self.page.reload()
        expect(self.page.get_by_label("Bucket policy")).to_have_value(denying("theirs"))

    def test_add_and_edit_lifecycle_rules(self) -> None:
        s3 = self.gateway.s3
        self.gateway.bucket("journal", "logs/a")
        tagged = {"ID": "tagged", "Status": "Enabled", "Filter": {"Tag": {"Key": "a", "Value": "b"}}, "Expiration": {"Days": 90}}
        tagged["Transitions"] = [{"Days": 30, "StorageClass": "STANDARD_IA"}]
        tagged["NoncurrentVersionExpiration"] = {"NoncurrentDays": 5, "NewerNoncurrentVersions": 3}
        s3.put_bucket_lifecycle_configuration(Bucket="journal", LifecycleConfiguration={"Rules": [tagged]})
        self.sign_in("/buckets/journal/lifecycle")
        self.follow("Edit")
        expect(self.front().get_by_label("Expire objects")).to_have_value("90")
        self.fill({"Prefix": "/logs/", "Expire objects": "365", "Delete noncurrent": "7"})
        self.click("Preview")
        self.sees("would delete")
        self.fill({"Expire objects": "364"})
        expect(self.front()).not_to_contain_text("would delete")
        self.fill({"Expire objects": "365"})
        self.check_page("edit-rule")
        self.confirm("Save", "only the objects (tagged a=b) whose names start with “logs/”")
        self.click("Add rule")
        self.fill({"Name": "logs", "Prefix": "logs/*", "Expire objects": "30"})
        self.confirm("Add", "“logs/”")
        edited, added = s3.get_bucket_lifecycle_configuration(Bucket="journal")["Rules"]
        tagged["NoncurrentVersionExpiration"]["NoncurrentDays"] = 7
        both = {"And": {"Prefix": "logs/", "Tags": [tagged["Filter"]["Tag"]]}}
        self.assertEqual({**tagged, "Filter": both, "Expiration": {"Days": 365}}, edited)
        self.assertEqual({"Prefix": "logs/"}, added["Filter"])
        self.page.get_by_text("Edit as XML").click()
        self.fill({"XML document": json.dumps({"Rules": [{**added, "Filter": {"Prefix": "logs/*"}}]})})
        self.click("Save rules", confirm=True)
        self.sees("would match nothing. Write “logs/”")

    @extended
    def test_a_tenant_s_cors_rule_works_at_the_alias(self) -> None:
        self.gateway.admin("tenant", "create", "studio")
        self.sign_in("/", self.gateway.key("--tenant=studio", "--whole-tenant"))
        self.click("Create bucket")
        self.fill({"Name": "fonts"})
        self.save("Create")
        self.open_tab("Settings", "CORS")
        self.sees("finds this bucket only by its alias")
        self.click("Add rule")
        self.fill({"Origins": "app.example.org"})
        self.save("Add")
        self.follow("Edit")
        expect(self.front().get_by_label("Origins")).to_have_value("https://app.example.org")
        self.front().get_by_label("PUT").check()
        self.save("Save")
        self.check_page("cors-alias")
        headers = {"origin": "https://app.example.org", "access-control-request-method": "PUT"}
        preflight = fetch(self.page.locator(".copyable pre").inner_text() + "a", None, headers, method="OPTIONS")
        self.assertEqual(headers["origin"], preflight.headers["access-control-allow-origin"])

    @extended
    def test_a_kms_key_must_exist_and_a_link_follows_its_validity(self) -> None:
        self.gateway.bucket("sealed", "a")
        self.sign_in("/buckets/sealed/settings")
        self.page.get_by_label("Default encryption").select_option("aws:kms")
        self.fill({"KMS key": "alias/payroll"})
        self.click("Save encryption")
        self.sees("Invalid keyId 'payroll'")
        self.assertNotIn("SSEKMSKeyId", self.gateway.s3.put_object(Bucket="sealed", Key="b"))
        self.gateway.admin("kms", "create", "payroll")
        self.save("Save encryption")
        self.assertIn("payroll", self.gateway.s3.put_object(Bucket="sealed", Key="b")["SSEKMSKeyId"])

        self.page.goto("/buckets/sealed/object?key=a")
        self.click("Share")
        self.click("Create link")
        self.sees("X-Amz-Expires=3600&")
        self.page.get_by_label("Valid for").select_option("7 days")
        self.sees("X-Amz-Expires=604800&")

    @extended
    def test_website_notifications_and_replication(self) -> None:
        gateway, s3, name = self.gateway, self.gateway.s3, {"Bucket": "blog"}
        gateway.versioned_bucket("blog", "posts/index.html")
        gateway.versioned_bucket("blog-copy")
        self.sign_in("/buckets/blog/website")
        self.sees("The bucket is private")
        self.fill({"Error document": "/404.html"})
        self.save("Create website")
        self.assertEqual({"Key": "404.html"}, s3.get_bucket_website(**name)["ErrorDocument"])
        gateway.admin("bucket", "publish", "blog", "--all")
        host = self.page.locator(".copyable pre").inner_text().split("/")[2]
        self.assertEqual("content", fetch(gateway.announced("serves S3") + "/posts/", None, {"host": host}).text)
        self.check_page("website")
        self.save("Delete website", confirm=True)
        self.assertRaises(s3.exceptions.ClientError, s3.get_bucket_website, **name)

        gateway.admin("remote", "add", "indexer", f"--webhook=http://127.0.0.1:{serve_http(SANDBOX, Webhook)}")
        self.follow("Notifications")
        self.click("Add rule")
        self.fill({"Name": "pages", "Prefix": "posts/*", "Suffix": "*.html", "Destination": "unknown"})
        self.click("Add", confirm=True)
        expect(self.front().locator(".bad")).to_contain_text("unknown")
        self.fill({"Destination": "indexer"})
        self.confirm("Add", "1 object matches")
        self.follow("Edit")
        self.front().get_by_label("Deleted").check()
        self.check_page("edit-notification")
        self.confirm("Save", "“posts/”")
        [rule] = s3.get_bucket_notification_configuration(**name)["QueueConfigurations"]
        self.assertEqual(("arn:aws:sqs:::indexer", 2), (rule["QueueArn"], len(rule["Events"])))
        self.assertEqual(["posts/", ".html"], [part["Value"] for part in rule["Filter"]["Key"]["FilterRules"]])
        self.check_page("notifications")
        self.save("Delete", confirm=True)
        self.sees("No notifications")

        credentials = Path("remote.env")
        credentials.touch(0o600)
        credentials.write_text(f"AWS_ACCESS_KEY_ID={ROOT['key']}\nAWS_SECRET_ACCESS_KEY={ROOT['secret']}\n")
        options = [f"--s3={gateway.announced('serves S3')}", f"--credentials={credentials}", "--allow=blog-copy"]
        gateway.admin("remote", "add", "offsite", *options)
        self.follow("Replication")
        self.click("Add rule")
        self.fill({"Name": "all", "Prefix": "*", "Remote": "offsite", "Destination bucket": "blog-copy"})
        self.confirm("Add", "all objects in the bucket")
        gateway.admin("replication", "wait", "blog")
        self.assertEqual(["posts/index.html"], gateway.keys("blog-copy"))
        self.check_page("replication")
        self.follow("Edit")
        self.front().get_by_label("Replicate delete markers").uncheck()
        self.check_page("edit-replication")
        self.confirm("Save", "1 object matches")
        [rule] = s3.get_bucket_replication(**name)["ReplicationConfiguration"]["Rules"]
        self.assertEqual({"Status": "Disabled"}, rule["DeleteMarkerReplication"])
        self.save("Delete", confirm=True)
        self.sees("No replication")
