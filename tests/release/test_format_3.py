"""The records that contents_format_3.py has written still take effect, and the work that they describe is finished."""

import webhook
from clients import WAIT_SECONDS, admin, s3
from contents import KIB, body, put
from contents_format_3 import CODED_OBJECTS, EVENTS, TENANT_BYTES_MAX, import_of
from harness import eventually
from remotes import OUTSIDE, define_s3_remote, queue
from test_store import StoreTest, read


def setUpModule() -> None:
    webhook.listen()
    define_s3_remote(replace=True)


def history(bucket: str, signer: str) -> list[tuple[str, str, bool, str | None]]:
    listing = s3(signer).list_object_versions(Bucket=bucket)
    entries = listing["Versions"] + listing["DeleteMarkers"]
    return [(entry["Key"], entry["VersionId"], entry["IsLatest"], entry.get("ETag")) for entry in entries]


class Format3(StoreTest):
    def test_a_copy_of_erasure_coded_data_outlives_its_source(self) -> None:
        s3().delete_object(Bucket="archive", Key="one-chunk")
        self.assertTrue(body("one-chunk", CODED_OBJECTS["one-chunk"]) == read("archive", "copy"))

    def test_the_queued_events_arrive_in_order(self) -> None:
        eventually("the queue is empty", lambda: queue("events")["pending"] == 0, WAIT_SECONDS)
        records = webhook.RECORDS["/events"]
        # An event can arrive twice, and only the events of one key are ordered.
        events = dict.fromkeys((record["eventName"], record["s3"]["object"]["key"].split("/")[-1]) for record in records)
        self.assertEqual(EVENTS, sorted(events, key=lambda event: event[1]))

    def test_the_queued_changes_are_replicated(self) -> None:
        eventually(
            "the queue is empty",
            lambda: queue("replicated")["pending"] == 0 and not queue("replicated")["comparing"],
            WAIT_SECONDS,
        )
        self.assertEqual("COMPLETED", s3().head_object(Bucket="replicated", Key="pending")["ReplicationStatus"])
        self.assertTrue(body("pending", 20 * KIB) == read("replica", "pending", OUTSIDE))
        self.assert_refused("NoSuchKey", read, "replica", "delivered", OUTSIDE)

    def test_the_complete_import_accepts_writes(self) -> None:
        self.assertEqual(history("imported", OUTSIDE), history("imported", "root"))
        oldest = s3().list_object_versions(Bucket="imported", Prefix="document")["Versions"][-1]["VersionId"]
        put("imported", "document", 50)
        version = s3().get_object(Bucket="imported", Key="document", VersionId=oldest)
        self.assertEqual(body("document", 10), version["Body"].read())

    def test_the_paused_import_can_be_finished(self) -> None:
        self.assertEqual(["paused"], [job["state"] for job in admin("GET", "/v1/jobs")["items"] if job["name"] == "import"])
        self.assert_refused("InvalidBucketState", put, "importing", "early", 10)
        admin("POST", "/v1/jobs/import/resume", {})
        admin("POST", f"/v1/imports/{import_of('importing')['id']}/switch", {})
        eventually("the import is complete", lambda: import_of("importing")["sourceCanBeTurnedOff"], WAIT_SECONDS)
        self.assertEqual(history("importing", OUTSIDE), history("importing", "root"))
        self.assertEqual(body("late", 40), read("importing", "late"))

    def test_the_size_quota_is_enforced(self) -> None:
        self.assert_refused("QuotaExceeded", put, "replica", "too-large", TENANT_BYTES_MAX, OUTSIDE)

    def test_a_key_policy_with_an_action_of_another_service_applies(self) -> None:
        self.assertTrue(body("small", 20 * KIB) == read("archive", "small", "catalog"))
        self.assert_refused("AccessDenied", read, "archive", "copy", "catalog")
