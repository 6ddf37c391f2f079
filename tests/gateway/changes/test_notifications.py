"""Event notifications as an application and an administrator see them."""

import re
from typing import Any

import pytest
from gateway.changes.receivers import Changing, versioned
from harness import KEY, SECRET, error_of, eventually


def summary(records: list[dict[str, Any]]) -> list[tuple[str, str]]:
    ordered = sorted(records, key=lambda record: record["s3"]["object"]["sequencer"])
    return [(record["eventName"], record["s3"]["object"]["key"]) for record in ordered]


class Notifications(Changing):
    def test_embedded(self) -> None:
        self.embedded_with_metrics()
        self.events_and_filters()
        self.a_rejected_event()
        self.a_page_of_rejected_events()
        eventually("the alert ends", lambda: self.metric("cairn_events_set_aside") == 0)
        self.rules_of_mc()
        self.removal_of_a_remote()
        self.a_dead_destination()
        self.gateway.stop()
        self.environment["CAIRN_DELIVER_CHANGES"] = "false"
        self.embedded()
        self.s3.put_object(Bucket="busy", Key="held")
        self.assertNotIn("delivery", self.admin("job list"))
        self.assertEqual(self.queues()["live"]["pending"], 1)

    @pytest.mark.extended
    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.events_and_filters()
        self.a_rejected_event()
        self.a_page_of_rejected_events()
        self.a_dead_destination()

    def events_and_filters(self) -> None:
        s3, everything, images = self.s3, self.webhook("all"), self.webhook("images")
        s3.create_bucket(Bucket="data")
        self.notify("data", "all", events="ObjectCreated:* ObjectRemoved:* ObjectTagging:*")
        self.output(f"mc alias set new {self.url} {KEY} {SECRET}")
        self.output("mc event add new/data arn:aws:sqs:::images --prefix img/ --suffix .jpg")
        self.assertIn("arn:aws:sqs:::images", self.output("mc event ls new/data"))

        written = s3.put_object(Bucket="data", Key="img/a b+é.jpg", Body=b"12345")
        s3.copy_object(Bucket="data", Key="img/b.png", CopySource={"Bucket": "data", "Key": "img/a b+é.jpg"})
        # N1: a commit that fails or changes nothing is not announced.
        self.assertEqual(error_of(lambda: s3.put_object(Bucket="data", Key="img/b.png", IfNoneMatch="*"))[0], 412)
        s3.delete_object(Bucket="data", Key="missing.jpg")
        s3.put_object_tagging(Bucket="data", Key="img/b.png", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        s3.delete_object(Bucket="data", Key="img/b.png")
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        upload = {
            "Bucket": "data",
            "Key": "c.jpg",
            "UploadId": s3.create_multipart_upload(Bucket="data", Key="c.jpg")["UploadId"],
        }
        parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}]
        version = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})["VersionId"]
        marker = s3.delete_object(Bucket="data", Key="c.jpg")["VersionId"]
        targets = [{"Key": "c.jpg", "VersionId": version}, {"Key": "c.jpg", "VersionId": marker}]
        s3.delete_objects(Bucket="data", Delete={"Objects": [*targets, {"Key": "img/a b+é.jpg", "VersionId": "null"}]})
        # The events of a bucket outlive it.
        s3.delete_bucket(Bucket="data")
        eventually("the queues are gone", lambda: not self.queues())

        image = "img/a+b%2B%C3%A9.jpg"
        self.assertEqual(summary(images.records), [("ObjectCreated:Put", image), ("ObjectRemoved:Delete", image)])
        expected = [("ObjectCreated:Put", image), ("ObjectCreated:Copy", "img/b.png"), ("ObjectTagging:Put", "img/b.png")]
        expected += [("ObjectRemoved:Delete", "img/b.png"), ("ObjectCreated:CompleteMultipartUpload", "c.jpg")]
        expected += [("ObjectRemoved:DeleteMarkerCreated", "c.jpg"), *[("ObjectRemoved:Delete", "c.jpg")] * 2]
        self.assertEqual(summary(everything.records), [*expected, ("ObjectRemoved:Delete", image)])
        versions = [
            record["s3"]["object"]["versionId"] for record in everything.records if record["s3"]["object"]["key"] == "c.jpg"
        ]
        self.assertEqual(versions, [version, marker, version, marker])
        first = images.records[0]["s3"]
        self.assertEqual((first["bucket"]["name"], first["object"]["size"]), ("data", 5))
        self.assertEqual(first["object"]["eTag"], written["ETag"].strip('"'))
        # The S3 model of Powertools for AWS Lambda needs these.
        record = images.records[0]
        self.assertEqual(record["responseElements"]["x-amz-request-id"], written["ResponseMetadata"]["RequestId"])
        self.assertIn("x-amz-id-2", record["responseElements"])
        self.assertEqual(record["requestParameters"], {"sourceIPAddress": "127.0.0.1"})
        self.assertIn(KEY, record["userIdentity"]["principalId"])

    def a_rejected_event(self) -> None:
        """N7: it holds up only the later events of its key."""
        picky = self.webhook("picky")
        self.s3.create_bucket(Bucket="mixed")
        self.notify("mixed", "picky")

        def sizes(key: str) -> list[int]:
            return [record["s3"]["object"]["size"] for record in picky.records if record["s3"]["object"]["key"] == key]

        # A webhook that rejects everything is unavailable.
        picky.rejects = lambda key: key.startswith("bad")
        self.put("bad-1", b"1", "mixed")
        eventually("the status names the event", lambda: re.search('"bad-1".*400', self.admin("notification status")))
        self.assertEqual(self.queues()["picky"]["setAside"], 0)

        for size in [2, 3]:
            for key in ["bad-1", "bad-2", "good"]:
                self.put(key, b"x" * size, "mixed")
        eventually("five are set aside", lambda: self.put("tick", b"", "mixed") and self.queues()["picky"]["setAside"] == 5)
        self.assertEqual(sizes("good"), [2, 3])
        self.assertRegex(self.admin("notification failures mixed"), '"bad-2".*400')
        if hasattr(self, "metrics"):
            eventually("the alert fires", lambda: self.metric("cairn_events_set_aside") == 5)
        self.refused("notification discard mixed --key good", "no such event")
        self.refused("notification discard mixed", "--all")
        picky.rejects = lambda key: False
        self.admin("notification discard mixed --key bad-1")
        self.admin("notification retry mixed")
        self.drain("picky")
        self.assertEqual((sizes("bad-1"), sizes("bad-2")), ([2, 3], [2, 3]))

    def a_page_of_rejected_events(self) -> None:
        """N7: the worker reads 500 events at once."""
        picky = self.webhook("paged")
        picky.rejects = lambda key: key == "bad"
        versioned(self.s3, "paged")
        self.notify("paged", "paged")
        self.s3.delete_objects(Bucket="paged", Delete={"Objects": [{"Key": "bad"}] * 600})
        self.put("good", bucket="paged")
        eventually("the key is set aside", lambda: self.queues()["paged"]["setAside"] == 600)
        self.assertEqual(summary(picky.records), [("ObjectCreated:Put", "good")])
        self.admin("notification discard paged --all")

    def rules_of_mc(self) -> None:
        self.s3.create_bucket(Bucket="tool")
        for command, count in [("add", 1), ("add --ignore-existing", 1), ("rm", 0)]:
            self.output(f"mc event {command} new/tool arn:aws:sqs:::images")
            rules = self.s3.get_bucket_notification_configuration(Bucket="tool").get("QueueConfigurations", [])
            self.assertEqual(len(rules), count)

    def removal_of_a_remote(self) -> None:
        for name in ["deleted", "trashed"]:
            self.webhook(name).status = 503
            self.s3.create_bucket(Bucket=name)
            self.notify(name, name)
            self.put("key", bucket=name)
        self.s3.delete_object(Bucket="deleted", Key="key")
        self.s3.delete_bucket(Bucket="deleted")
        self.assertIn("2 waiting events of the deleted bucket", self.admin("remote remove deleted 2>&1"))
        self.admin("bucket delete trashed")
        self.refused("remote remove trashed", "in the trash")

    def test_mistakes_and_the_remotes_of_other_tenants_are_refused(self) -> None:
        self.embedded()
        self.webhook("all")
        self.s3.create_bucket(Bucket="other")
        self.admin("tenant create acme")
        self.webhook("theirs", "--tenant acme")
        # N6: a tenant reaches only the remotes that allow it, and never an address of its own choice.
        for remote in ["theirs", "unknown", "http://127.0.0.1:1/"]:
            self.assertEqual(error_of(lambda remote=remote: self.notify("other", remote)), (400, "InvalidArgument"))
        for events in ["ObjectCreated", "ObjectAccessed:*"]:
            self.assertEqual(error_of(lambda events=events: self.notify("other", "all", events=events)), (400, "InvalidArgument"))
        self.refused("remote add new --webhook events.example/cairn", "https://")
        self.refused("remote add new --webhook http://127.0.0.1:1 --tenant acem", "there is no tenant")
        self.refused("remote add new --kafka kafka://127.0.0.1:1", "must look like")
        self.assertIn("test event was not accepted", self.admin(f"remote add down --webhook http://{self.free_address()}"))
        self.assertNotIn("private", self.admin("remote list"))
        self.notify("other", "all")
        self.refused("remote remove all", "the bucket other uses")
        self.notify("other")
        self.admin("remote remove all")

    def a_dead_destination(self) -> None:
        """N3: it blocks neither writes nor another destination, and its backlog has a limit."""
        dead, live = self.webhook("dead", "--backlog-limit 100"), self.webhook("live", "--events-per-request 50")
        dead.status = 503
        versioned(self.s3, "busy")
        self.notify("busy", "dead", "live")
        self.s3.delete_objects(Bucket="busy", Delete={"Objects": [{"Key": f"{number:03}"} for number in range(700)]})
        self.drain("live")
        self.assertEqual(len(live.records), 700)
        eventually("the limit applies", lambda: (queue := self.queues()["dead"])["dropped"] == 600 and queue["error"])
        self.assertIn("it answered 503", self.admin("notification status"))
        dead.status = 204
        self.drain("dead")
        self.assertEqual([key for _, key in summary(dead.records)], [f"{number:03}" for number in range(600, 700)])
