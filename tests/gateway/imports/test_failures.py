"""An administrator's mistakes, and sources that fail or lie."""

import os
import re

from gateway.imports.sources import Importing, Proxy
from harness import SECRET, Minio, error_of

EMPTY = b"<ListVersionsResult><IsTruncated>false</IsTruncated></ListVersionsResult>"


class Failures(Importing):
    def test_mistakes_and_unreadable_objects(self) -> None:
        self.embedded()
        source = Minio(self, tls=True)
        old, new = source.s3, self.s3
        old.create_bucket(Bucket="data", ObjectLockEnabledForBucket=True)
        old.put_object(Bucket="data", Key="secret", Body=b"older")
        old.put_object(Bucket="data", Key="secret", Body=b"newer", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
        old.put_object(Bucket="data", Key="kms", Body=b"kms", ServerSideEncryption="aws:kms")
        old.put_object(Bucket="data", Key="held", Body=os.urandom(100_000))
        old.put_object_legal_hold(Bucket="data", Key="held", LegalHold={"Status": "ON"})

        add = f"remote add old --s3 {source.url}/"
        self.refused(add, "--remote-ca")
        self.refused("remote add old --s3 minio.example:9000", "https://")
        self.refused(f"{add}data", "it has a path")
        add += " --remote-ca certs/public.crt"
        self.refused(add, "Check the remote's access key", AWS_SECRET_ACCESS_KEY="wrong-secret")
        self.refused(add, "AWS_ACCESS_KEY_ID", AWS_ACCESS_KEY_ID="")
        self.refused("import start old", "there is no remote")
        self.admin(add)
        self.refused(add, "--replace")
        search = self.shell(f"grep -rlF -e {SECRET} new --exclude=root*")
        self.assertEqual((search.returncode, search.stdout), (1, ""), search.stderr)
        self.refused("import start old/dtaa", "the source has no bucket")
        for command in ["switch", "wait", "cancel", "status"]:
            self.refused(f"import {command} old", "there is no import")
        self.assertIn('"secret": the version', self.admin("import start old --dry-run"))

        new.create_bucket(Bucket="data")
        self.refused("import start old", "exists here")
        new.delete_bucket(Bucket="data")
        self.admin("job pause import")
        self.admin("import start old")
        self.admin("bucket set data --size 50KiB")
        self.admin("job resume import")
        self.refused("import wait old", "quota is exceeded")
        self.admin("bucket set data --size 1GiB")
        self.refused("import wait old", "1 key could not be read")
        self.refused("remote remove old", "needs the remote")
        self.refused("bucket delete data", "is being imported")
        # I5: the legal hold does not apply yet.
        self.admin("import cancel old")
        self.assertEqual(new.list_buckets()["Buckets"], [])

        self.admin("master-key rotate")
        self.admin("import start old")
        self.admin("import switch old")
        self.refused("import wait old", "SSE-C")
        self.assertEqual(error_of(lambda: new.get_object(Bucket="data", Key="secret")), (404, "NoSuchKey"))
        found = new.get_object(Bucket="data", Key="kms")
        self.assertEqual((found["Body"].read(), found["ServerSideEncryption"]), (b"kms", "AES256"))
        self.assertEqual({key["key"]: key["unverified"] for key in self.status("data")["keys"]}, {"kms": True, "secret": False})

    def test_a_source_that_fails_lies_and_changes(self) -> None:
        self.embedded()
        source = Minio(self)
        old, new, proxy = source.s3, self.s3, Proxy(self, source)
        old.create_bucket(Bucket="data")
        for key in ["a", "b", "c", "folder/d", "large"]:
            old.put_object(Bucket="data", Key=key, Body=b"x" * (100_000 if key == "large" else 10))
        self.admin(f"remote add old --s3 {proxy.url}")

        corrupt = re.compile("/data/(a|large)").match
        # I4: neither a corrupt transfer nor a falsely empty listing changes the copy.
        proxy.change = lambda target, body: body.replace(b"x", b"y", 1) if corrupt(target) else body
        self.admin("import start old")
        self.refused("import wait old", "does not match its ETag")
        self.assertEqual([item["Key"] for item in new.list_objects_v2(Bucket="data")["Contents"]], ["b", "c", "folder/d"])
        # A retry must not combine the true listing with intact objects.
        self.admin("job pause import")
        proxy.change = lambda target, body: EMPTY if "versions=" in target else body
        self.admin("job resume import")
        self.refused("import wait old", "much emptier")
        self.assertEqual(new.list_objects_v2(Bucket="data")["KeyCount"], 3)

        # I3: no 404 and no short listing.
        self.refused("import switch old", "switch old/data --force")
        lie, proxy.change = proxy.change, lambda target, body: body.replace(b"x", b"y", 1) if corrupt(target) else body
        self.refused("import wait old", "does not match its ETag")
        self.admin("job pause import")
        self.admin("import switch old")
        proxy.change = lie
        self.assertEqual(error_of(lambda: new.list_objects_v2(Bucket="data"))[0], 503)
        proxy.change = lambda target, body: body
        new.delete_object(Bucket="data", Key="folder/d")
        self.assertEqual(error_of(lambda: new.put_object(Bucket="data", Key="a", Body=b"", IfNoneMatch="*"))[0], 412)
        new.copy_object(Bucket="data", Key="b", CopySource="data/large")
        self.assertNotIn("CommonPrefixes", new.list_objects_v2(Bucket="data", Delimiter="/"))
        self.refused("import cancel old", "--force")
        self.assertEqual(proxy.methods, {"GET", "HEAD"})
        self.admin(f"remote add old --replace --s3 {source.url}")
        source.stop()
        for request in [new.get_object, new.put_object, new.delete_object]:
            for key in ["c", "missing"]:
                self.assertEqual(error_of(lambda request=request, key=key: request(Bucket="data", Key=key))[0], 503)
        self.assertEqual(len(new.get_object(Bucket="data", Key="b")["Body"].read()), 100_000)
        source.start()
        self.admin("job resume import")
        self.admin("import wait old")
        # I1: the deleted key does not come back.
        self.assertEqual([item["Key"] for item in new.list_objects_v2(Bucket="data")["Contents"]], ["a", "b", "c", "large"])

        old.put_object(Bucket="data", Key="b", Body=b"late")
        old.put_object(Bucket="data", Key="new", Body=b"late")
        old.delete_object(Bucket="data", Key="c")
        self.refused("import wait old", "3 keys changed on the source")
        self.assertFalse(self.status("data")["sourceCanBeTurnedOff"])
        self.assertEqual(new.list_objects_v2(Bucket="data")["KeyCount"], 4)

    def test_a_bucket_under_a_kms_key(self) -> None:
        self.embedded()
        source = Minio(self)
        old = source.s3
        old.create_bucket(Bucket="data")
        etag = old.put_object(Bucket="data", Key="a", Body=b"plain" * 9000)["ETag"]
        default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "test"}
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": default}]}
        old.put_bucket_encryption(Bucket="data", ServerSideEncryptionConfiguration=rules)
        self.admin(f"remote add old --s3 {source.url}")
        self.assertIn("needs the KMS key test", self.admin("import start old"))
        self.refused("import wait old", "the key test does not exist")
        self.admin("kms create test")
        self.admin("import switch old")
        self.admin("import wait old")
        found = self.s3.get_object(Bucket="data", Key="a")
        self.assertEqual((found["Body"].read(), found["ServerSideEncryption"]), (b"plain" * 9000, "aws:kms"))
        self.assertNotEqual(found["ETag"], etag)
