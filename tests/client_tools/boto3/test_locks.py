"""Object Lock, as backup tools use it."""

from datetime import datetime, timedelta, timezone

from service import TestCase


class Locks(TestCase):
    def setUp(self):
        super().setUp()
        self.locked = f"{self.bucket}-locked"
        self.s3.create_bucket(Bucket=self.locked, ObjectLockEnabledForBucket=True)

    def lock_put(self, key, **more):
        return self.s3.put_object(Bucket=self.locked, Key=key, Body=b"backup", **more)["VersionId"]

    def delete(self, key, version, **more):
        return self.s3.delete_object(Bucket=self.locked, Key=key, VersionId=version, **more)

    def test_a_retained_version_stays_until_governance_is_bypassed(self):
        until = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(days=1)
        version = self.lock_put("a", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)
        head = self.s3.head_object(Bucket=self.locked, Key="a")
        self.assertEqual(("GOVERNANCE", until), (head["ObjectLockMode"], head["ObjectLockRetainUntilDate"]))
        retention = {"Mode": "GOVERNANCE", "RetainUntilDate": until + timedelta(days=1)}
        self.s3.put_object_retention(Bucket=self.locked, Key="a", Retention=retention)
        self.assertEqual(retention, self.s3.get_object_retention(Bucket=self.locked, Key="a")["Retention"])
        self.assert_error(403, "AccessDenied", self.delete, "a", version)
        answer = self.s3.delete_objects(Bucket=self.locked, Delete={"Objects": [{"Key": "a", "VersionId": version}]})
        self.assertEqual(["AccessDenied"], [error["Code"] for error in answer["Errors"]])
        self.s3.delete_object(Bucket=self.locked, Key="a")
        self.assertEqual(b"backup", self.s3.get_object(Bucket=self.locked, Key="a", VersionId=version)["Body"].read())
        self.delete("a", version, BypassGovernanceRetention=True)
        self.assert_error(404, "NoSuchVersion", self.s3.get_object, Bucket=self.locked, Key="a", VersionId=version)

    def test_a_bucket_retains_by_default_whatever_comes_in(self):
        self.assert_error(409, "InvalidBucketState", self.s3.put_bucket_versioning, Bucket=self.locked,
                          VersioningConfiguration={"Status": "Suspended"})
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        configuration = {"ObjectLockEnabled": "Enabled", "Rule": rule}
        self.s3.put_object_lock_configuration(Bucket=self.locked, ObjectLockConfiguration=configuration)
        self.assertEqual(configuration, self.s3.get_object_lock_configuration(Bucket=self.locked)["ObjectLockConfiguration"])
        written = {"whole": self.lock_put("whole")}
        upload = self.s3.create_multipart_upload(Bucket=self.locked, Key="parts")["UploadId"]
        target = {"Bucket": self.locked, "Key": "parts", "UploadId": upload}
        part = self.s3.upload_part(**target, PartNumber=1, Body=b"part")
        parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
        written["parts"] = self.s3.complete_multipart_upload(**target, MultipartUpload=parts)["VersionId"]
        source = {"Bucket": self.locked, "Key": "whole"}
        written["copy"] = self.s3.copy_object(Bucket=self.locked, Key="copy", CopySource=source)["VersionId"]
        for key, version in written.items():
            self.assertEqual("COMPLIANCE", self.s3.head_object(Bucket=self.locked, Key=key)["ObjectLockMode"], key)
            self.assert_error(403, "AccessDenied", self.delete, key, version, BypassGovernanceRetention=True)

    def test_a_legal_hold_lasts_until_it_is_taken_off(self):
        version = self.lock_put("a", ObjectLockLegalHoldStatus="ON")
        self.assert_error(403, "AccessDenied", self.delete, "a", version, BypassGovernanceRetention=True)
        self.s3.put_object_legal_hold(Bucket=self.locked, Key="a", LegalHold={"Status": "OFF"})
        self.assertEqual("OFF", self.s3.get_object_legal_hold(Bucket=self.locked, Key="a")["LegalHold"]["Status"])
        self.delete("a", version)

    def test_what_has_no_lock_says_so(self):
        self.put("a")
        self.assert_error(400, "InvalidRequest", self.s3.get_object_retention, Bucket=self.bucket, Key="a")
        self.lock_put("a")
        self.assert_error(404, "NoSuchObjectLockConfiguration", self.s3.get_object_retention, Bucket=self.locked, Key="a")
        self.assert_error(404, "NoSuchObjectLockConfiguration", self.s3.get_object_legal_hold, Bucket=self.locked, Key="a")
