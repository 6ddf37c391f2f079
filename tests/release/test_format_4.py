"""The records that contents_format_4.py has written still take effect."""

import json
from datetime import UTC, datetime, timedelta
from typing import Any

import boto3
from botocore.exceptions import ClientError

import webhook
from clients import WAIT_SECONDS, admin, admin_request, client, credentials, s3, tenant_admin_request
from contents import body, put
from contents_format_4 import GRACE_SECONDS, LARGE_METADATA, RETENTION_DAYS_MAX, SET_ASIDE_EVENTS, import_users, put_replicated
from harness import eventually
from remotes import OUTSIDE, PICKY, TAGLESS, move_s3_remote, queue
from test_store import StoreTest, read

FILE = body("file", 10)


def setUpModule() -> None:
    webhook.listen()
    move_s3_remote(TAGLESS)


def limits(tenant: str) -> Any:
    return admin("GET", f"/v1/tenants/{tenant}/limits")


class Users(StoreTest):
    def test_a_user_has_the_policies_of_its_group(self) -> None:
        self.assertEqual(FILE, read("data", "file", "ann"))
        put("data", "blue/ann/report", 10, "ann")
        self.assert_refused("AccessDenied", put, "data", "blue/bob/report", 10, "ann")
        self.assert_refused("AccessDenied", read, "data", "secret", "ann")

    def test_only_the_default_version_of_a_policy_applies(self) -> None:
        self.assert_refused("AccessDenied", s3("ann").get_object_tagging, Bucket="data", Key="file")
        admin("POST", "/v1/iam/policies/reading?tenant=staff", {"defaultVersion": "v2"})
        self.addCleanup(admin, "POST", "/v1/iam/policies/reading?tenant=staff", {"defaultVersion": "v1"})
        self.assertEqual([], s3("ann").get_object_tagging(Bucket="data", Key="file")["TagSet"])

    def test_a_built_in_policy_applies(self) -> None:
        self.assertEqual(FILE, read("data", "file", "bob"))
        self.assert_refused("AccessDenied", put, "data", "by-bob", 10, "bob")

    def test_a_deny_by_the_time_of_issue_applies_to_temporary_credentials(self) -> None:
        issued = client("sts", "bob").get_session_token()["Credentials"]
        session = boto3.Session(issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"]).client("s3")
        self.assertEqual(body("secret", 10), session.get_object(Bucket="data", Key="secret")["Body"].read())
        self.assert_refused("AccessDenied", session.get_object, Bucket="data", Key="file")

    def test_a_disabled_user_works_again_when_it_is_enabled(self) -> None:
        self.assert_refused("InvalidAccessKeyId", read, "data", "file", "eve")
        admin("POST", "/v1/iam/users/eve?tenant=staff", {"enabled": True})
        self.assertEqual(FILE, read("data", "file", "eve"))

    def test_a_user_can_enable_only_the_key_that_it_has_disabled(self) -> None:
        def enable(key: str) -> None:
            client("iam", "ann").update_access_key(AccessKeyId=credentials(key)["accessKeyId"], Status="Active")

        for key in ("annpaused", "annblocked"):
            self.assert_refused("InvalidAccessKeyId", read, "data", "file", key)
        self.assert_refused("AccessDenied", enable, "annblocked")
        enable("annpaused")
        self.assertEqual(FILE, read("data", "file", "annpaused"))

    def test_only_the_key_that_manages_users_can_create_one(self) -> None:
        client("iam", "staff").create_user(UserName="new")
        for key in ("ann", "limited"):
            self.assert_refused("AccessDenied", client("iam", key).create_user, UserName="another")

    def test_a_sync_removes_only_what_its_source_has_created(self) -> None:
        self.assertEqual(FILE, read("data", "file", "leaves"))
        import_users("stays", sync=True)
        self.assert_refused("InvalidAccessKeyId", read, "data", "file", "leaves")
        for key in ("stays", "ann"):
            self.assertEqual(FILE, read("data", "file", key))

    def test_the_keys_of_people_follow_their_roles_until_they_are_removed(self) -> None:
        def access(key: list[str]) -> str:
            person, done = boto3.client("s3", aws_access_key_id=key[0], aws_secret_access_key=key[1]), "none"
            try:
                person.head_object(Bucket="data", Key="file")
                done = "read"
                person.put_object(Bucket="data", Key="by-person")
            except ClientError as error:
                self.assertEqual(403, error.response["ResponseMetadata"]["HTTPStatusCode"])
                return done
            return "write"

        keys = json.loads(read("data", "keys-of-people", "staff"))
        expected = {"kept": "write", "demoted": "read", "left": "none", "removed": "none"}
        self.assertEqual(expected, {name: access(key) for name, key in keys.items()})
        self.assertIn(keys["kept"][0], admin("DELETE", "/v1/people/kept")["revoked"])
        self.assertEqual("none", access(keys["kept"]))


class Tenants(StoreTest):
    def test_a_suspended_tenant_gets_its_data_back_when_it_is_resumed(self) -> None:
        self.assert_refused("AllAccessDisabled", read, "data", "file", "suspended")
        self.assertEqual(403, tenant_admin_request("suspended", "GET", "/v1/buckets")[0])
        admin("POST", "/v1/tenants/suspended/state", {"state": "active"})
        self.assertEqual(FILE, read("data", "file", "suspended"))
        self.assertEqual(200, tenant_admin_request("suspended", "GET", "/v1/buckets")[0])

    def test_a_pending_termination_allows_reads_and_can_be_undone(self) -> None:
        termination = limits("leaving")["termination"]
        written = s3("leaving").head_object(Bucket="data", Key="file")["LastModified"]
        grace = datetime.fromisoformat(termination["due"]) - written
        self.assertLess(abs(grace - timedelta(seconds=GRACE_SECONDS)), timedelta(minutes=1))
        self.assertEqual((False, True), (termination["hasBegun"], termination["liftsLocks"]))
        self.assertEqual(FILE, read("data", "file", "leaving"))
        self.assert_refused("AccountProblem", put, "data", "new", 10, "leaving")
        self.assertNotIn("termination", admin("POST", "/v1/tenants/leaving/state", {"state": "active"}))
        put("data", "new", 10, "leaving")

    def test_a_deletion_that_has_begun_cannot_be_undone_and_keeps_a_locked_version(self) -> None:
        status, error = admin_request("POST", "/v1/tenants/ending/state", {"state": "active"})
        self.assertEqual((409, "InUse"), (status, error["code"]))
        self.assert_refused("AllAccessDisabled", read, "data", "locked", "ending")
        self.assertEqual(10, limits("ending")["usedBytes"])

    def test_a_retired_token_does_not_open_the_later_tenant(self) -> None:
        status, error = tenant_admin_request("reused", "GET", "/v1/buckets")
        self.assertEqual((403, "Forbidden"), (status, error["code"]))
        self.assertEqual(200, tenant_admin_request("reused", "GET", "/v1/buckets", secret="replacement")[0])

    def test_the_longest_retention_is_enforced(self) -> None:
        def retain(days: int) -> None:
            retention = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime.now(UTC) + timedelta(days=days)}
            s3("limited").put_object_retention(Bucket="data", Key="file", Retention=retention)

        self.assert_refused("InvalidRequest", retain, RETENTION_DAYS_MAX + 1)
        retain(RETENTION_DAYS_MAX - 1)

    def test_quotas_count_the_stored_metadata(self) -> None:
        for bucket, signer in (("data", "limited"), ("metadata-quota", "root")):
            with self.subTest(bucket):
                put(bucket, "plain", 0, signer)
                # Without the metadata of the fixture's object, this one would fit in the allowance.
                self.assert_refused("QuotaExceeded", put, bucket, "described-too", 0, signer, Metadata=LARGE_METADATA)

    def test_a_tenant_restores_only_what_it_has_deleted(self) -> None:
        trash = {bucket["name"]: bucket for bucket in admin("GET", "/v1/trash?tenant=staff")["items"]}
        self.assertLess(trash["returned"]["tenantCanRestoreUntil"], trash["returned"]["expires"])
        for name, status in (("withheld", 403), ("returned", 200)):
            self.assertEqual(status, tenant_admin_request("staff", "POST", f"/v1/trash/{trash[name]['id']}/restore", {})[0])
        self.assertEqual(FILE, read("returned", "file", "staff"))


class Changes(StoreTest):
    def test_events_stay_set_aside_until_they_are_retried(self) -> None:
        records = webhook.RECORDS[f"/{PICKY}"]
        put("rejections", "rejected", 20)
        put("rejections", "later", 10)
        eventually("another key's event arrives", lambda: records, WAIT_SECONDS)
        eventually(
            "the key's new event is set aside", lambda: queue("rejections")["setAside"] == len(SET_ASIDE_EVENTS) + 1, WAIT_SECONDS
        )
        self.assertEqual({"later"}, {record["s3"]["object"]["key"] for record in records})

        admin("POST", "/v1/buckets/rejections/events/retry", {})
        eventually("the queue is empty", lambda: queue("rejections")["pending"] == 0, WAIT_SECONDS)
        # An event can arrive twice.
        retried = {each["s3"]["object"]["sequencer"]: each for each in records if each["s3"]["object"]["key"] == "rejected"}
        self.assertEqual([*SET_ASIDE_EVENTS, "ObjectCreated:Put"], [record["eventName"] for record in retried.values()])
        first = next(iter(retried.values()))
        request = s3().head_object(Bucket="rejections", Key="accepted")["Metadata"]["rejected-request"]
        self.assertEqual(request, first["responseElements"]["x-amz-request-id"])
        self.assertEqual("127.0.0.1", first["requestParameters"]["sourceIPAddress"])

    def test_replicas_get_no_tags(self) -> None:
        put_replicated("verified", "new")
        self.assertEqual([], s3(OUTSIDE).get_object_tagging(Bucket="copy-of-verified", Key="new")["TagSet"])

    def test_the_schedule_verifies_the_replica_at_its_new_address(self) -> None:
        # test_store.py has written this object in this run.
        opened = s3().head_object(Bucket="new", Key="copy")["LastModified"]
        eventually("the replica is verified", lambda: queue("verified")["verified"], WAIT_SECONDS)
        verified = queue("verified")["verified"]
        self.assertGreaterEqual(datetime.fromisoformat(verified["time"]), opened)
        self.assertEqual((0, 0), (verified["differences"], verified["extra"]))

    def test_a_rewind_warns_of_the_recorded_gap(self) -> None:
        kept = s3().head_object(Bucket="rewound", Key="kept")["LastModified"]
        preview = admin("POST", "/v1/buckets/rewound/rewind", {"to": f"{kept + timedelta(seconds=1):%Y-%m-%dT%H:%M:%SZ}"})
        self.assertTrue(preview["mayBeIncomplete"])
        self.assertFalse(admin("POST", "/v1/buckets/rewound/rewind", {"to": preview["completeSince"]})["mayBeIncomplete"])
