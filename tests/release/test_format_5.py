"""The records that contents_format_5.py has written still take effect."""

import re

from clients import WAIT_SECONDS, admin, s3
from contents import body
from contents_format_5 import LOG_KEY_FORMATS, LOST_OBJECTS, RANGE_COPY_BYTES, create_user, history, losses, verdict
from harness import eventually
from remotes import ONWARD, OUTSIDE, move_s3_remote, queue
from test_store import StoreTest, read

FILE = body("file", 10)


def setUpModule() -> None:
    move_s3_remote(ONWARD)


class AuditTrail(StoreTest):
    def test_the_history_continues(self) -> None:
        old = history("data")["items"]
        self.assertEqual({"changed", "deleted", "marker-added", "marker-removed"}, {item["result"] for item in old})
        marker = s3("dora").delete_object(Bucket="data", Key="file")["VersionId"]
        new, *rest = history("data")["items"]
        self.assertEqual(("user dora", marker, old), (new["caller"], new["versionId"], rest))

    def test_the_history_warns_of_the_entries_that_its_size_limit_has_dropped(self) -> None:
        (gap,) = (gap for gap in history("churn", "noisy")["coverage"]["gaps"] if gap["cause"] == "size-limit")
        self.assertIn("account root", gap["message"])

    def test_requests_are_logged_under_keys_of_the_stored_format(self) -> None:
        """The previous gateway of this run has served snapshot.py, and has written its logs when it stopped."""
        opened = s3().head_object(Bucket="new", Key="copy")["LastModified"]
        for bucket, key_format in LOG_KEY_FORMATS.items():
            with self.subTest(bucket):
                logs = s3("audited").list_objects_v2(Bucket="logs", Prefix=f"{bucket}/")["Contents"]
                logs.sort(key=lambda log: log["LastModified"])
                self.assertRegex(read("logs", logs[0]["Key"], "audited").decode(), r"user/dora \w+ REST.PUT.OBJECT logged ")
                self.assertGreaterEqual(logs[-1]["LastModified"], opened)
                self.assertIn(b"REST.GET.LOGGING_STATUS", read("logs", logs[-1]["Key"], "audited"))
                is_partitioned = bool(re.match(rf"{bucket}/\d+/[^/]+/{bucket}/\d+/\d+/\d+/", logs[-1]["Key"]))
                self.assertEqual("PartitionedPrefix" in (key_format or {}), is_partitioned)


class Policies(StoreTest):
    def test_an_allow_stays_with_the_renamed_user(self) -> None:
        self.assertEqual(FILE, read("allow", "file", "allowfirst"))
        self.assert_refused("AccessDenied", read, "allow", "file", "allowsecond")

    def test_a_deny_applies_to_both_users_that_have_had_the_name(self) -> None:
        for key in ("denyfirst", "denysecond"):
            self.assertEqual(FILE, read("data", "file", key))
            self.assert_refused("AccessDenied", read, "deny", "file", key)

    def test_a_new_user_gets_the_allow_of_an_unused_name_but_not_of_a_deleted_user(self) -> None:
        create_user("expected", "expected")
        self.assertEqual(FILE, read("data", "file", "expected"))
        create_user("departed", "successor")
        self.assert_refused("AccessDenied", read, "data", "file", "successor")

    def test_a_policy_with_an_action_of_access_grants_applies(self) -> None:
        self.assertEqual(FILE, read("data", "file", "grants"))


class Replication(StoreTest):
    def test_only_the_version_from_before_send_received_is_sent_on(self) -> None:
        eventually("the comparison has finished", lambda: not queue("copy-of-relayed")["comparing"], WAIT_SECONDS)
        eventually("the queue is empty", lambda: queue("copy-of-relayed")["pending"] == 0, WAIT_SECONDS)
        self.assertEqual(body("before", 10), read("third-copy", "before", OUTSIDE))
        self.assert_refused("NoSuchKey", read, "third-copy", "after", OUTSIDE)


class Losses(StoreTest):
    def test_the_store_is_healthy_with_its_accepted_losses(self) -> None:
        eventually("the store is healthy", lambda: verdict()["state"] == "healthy", WAIT_SECONDS)
        self.assertEqual(dict.fromkeys(LOST_OBJECTS, "accepted"), losses())
        self.assertEqual(len(LOST_OBJECTS), verdict()["figures"]["accepted"]["chunks"])
        self.assertEqual(0, admin("POST", "/v1/losses/accept", {})["lost"]["chunks"])

    def test_a_lost_object_is_listed_but_returns_no_data(self) -> None:
        for key, length in LOST_OBJECTS.items():
            listed = s3("damaged").list_objects_v2(Bucket="data", Prefix=key)["Contents"][0]
            self.assertEqual((key, length), (listed["Key"], listed["Size"]))
            self.assert_refused("InternalError", read, "data", key, "damaged")

    def test_a_range_copy_does_not_need_the_lost_chunk_of_its_source(self) -> None:
        self.assertTrue(body("source", RANGE_COPY_BYTES) == read("data", "range-copy", "damaged"))
