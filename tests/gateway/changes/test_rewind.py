"""A script overwrites and deletes objects, and a rewind undoes it."""

import datetime
import os
import time
from typing import Any

import pytest
from gateway.changes.receivers import Changing, contents, versioned
from harness import LONG, eventually


def now() -> str:
    time.sleep(0.01)
    text = datetime.datetime.now(datetime.UTC).isoformat()
    time.sleep(0.01)
    return text


class Rewind(Changing):
    def listing(self) -> list[tuple[str, str, int]]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket="data")
        return [(item["Key"], item["ETag"], item["Size"]) for page in pages for item in page.get("Contents", [])]

    def delete(self, keys: list[str]) -> None:
        for start in range(0, len(keys), 1000):
            self.s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in keys[start : start + 1000]]})

    def counts(self, command: str) -> list[int]:
        result = self.gateway.admin(f"bucket rewind data {command}")
        return [result[name] for name in ["restored", "removed", "skipped"]]

    def test_embedded(self) -> None:
        self.embedded()
        self.undo_and_redo()
        self.gaps_in_the_history()

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.undo_and_redo()
        self.gaps_in_the_history()

    def undo_and_redo(self) -> None:
        s3 = self.s3
        s3.create_bucket(Bucket="data", ObjectLockEnabledForBucket=True)
        s3.create_bucket(Bucket="plain")
        described: dict[str, Any] = {"ContentType": "text/x-test", "ServerSideEncryption": "AES256"}
        s3.put_object(Bucket="data", Key="a/sealed", Body=os.urandom(300_000), Tagging="x=y", **described)
        for key in ["a/deleted", "a/kept", "a/was-deleted", "b/other"]:
            s3.put_object(Bucket="data", Key=key, Body=key.encode())
        self.delete(["a/was-deleted"])
        before, to = contents(s3, "data"), now()
        for key in ["a/sealed", "a/was-deleted", "a/new", "b/other"]:
            s3.put_object(Bucket="data", Key=key, Body=b"ransom", ObjectLockLegalHoldStatus="ON")
        # More rows than one page has.
        self.delete(["a/deleted"] * 1200 + [f"a/never-{number}" for number in range(1200)])
        damaged = contents(s3, "data")

        self.refused(f"bucket rewind plain --to {to}", "versioning")
        self.refused("bucket rewind data --to yesterdya", "2h ago")
        self.refused("bucket rewind data --to 2999-01-01", "in the past")
        self.refused("bucket rewind data --to '2h ago'", "would remove every object")
        self.refused(f"bucket rewind data --to {to} --prefix 'a/*'", "literal start")
        self.assertEqual(self.counts(f"--to {to}"), [3, 2, 0])
        self.assertEqual(contents(s3, "data"), damaged)
        undo = self.admin(f"bucket rewind data --to {to} --prefix a/ --apply").split("To undo it, run: cairn admin ")[1]
        self.assertEqual(contents(s3, "data"), before | {"b/other": b"ransom"})
        restored = s3.get_object(Bucket="data", Key="a/sealed")
        self.assertEqual(({name: restored[name] for name in described}, restored["TagCount"]), (described, 1))
        self.assertIn("nothing to change", self.admin(f"bucket rewind data --to {to} --prefix a/ --apply"))
        self.admin(undo)
        self.assertEqual(contents(s3, "data"), damaged)

        # The quota interrupts the rewind. With --resume, it leaves alone the key that was written meanwhile.
        def interrupt() -> None:
            self.admin("bucket set data --size 1")
            self.refused(f"bucket rewind data --to {to} --apply", "--resume")
            self.admin("bucket set data --size none")

        interrupt()
        self.put("b/other", b"newer")
        self.assertEqual(self.counts(f"--to {to} --apply --resume")[2], 1)
        self.assertEqual(contents(s3, "data"), before | {"b/other": b"newer"})

        # Without it, the rewind does what its preview counts.
        interrupt()
        for key in before:
            self.put(key, b"ransom")
        preview = self.counts(f"--to {to}")
        self.assertEqual((preview, self.counts(f"--to {to} --apply")), ([len(before), 0, 0], preview))
        self.assertEqual(contents(s3, "data"), before)

    def gaps_in_the_history(self) -> None:
        def is_doubtful(to: str) -> bool:
            return bool(self.gateway.admin(f"bucket rewind plain --to {to}")["mayBeIncomplete"])

        self.put("deleted", bucket="plain")
        unversioned = now()
        self.s3.delete_object(Bucket="plain", Key="deleted")
        self.s3.put_bucket_versioning(Bucket="plain", VersioningConfiguration={"Status": "Enabled"})
        version, whole = self.put("key", bucket="plain"), now()
        # Without an undo period, the job `undo` records the gap when it releases the version (V2).
        eventually("the deletion is a gap", lambda: is_doubtful(unversioned), 30)
        self.assertFalse(is_doubtful(whole))
        self.s3.delete_object(Bucket="plain", Key="key", VersionId=version)
        eventually("the deletion by ID is a gap", lambda: is_doubtful(whole), 30)
        self.assertFalse(is_doubtful(now()))

    def test_expired_versions_are_reported(self) -> None:
        self.environment["CAIRN_LIFECYCLE_DAY"] = "1s"
        self.embedded()
        versioned(self.s3, "data")
        self.s3.put_object(Bucket="data", Key="key", Body=b"first")
        to = now()
        self.s3.put_object(Bucket="data", Key="key", Body=b"second")
        self.assertNotIn("incomplete", self.admin(f"bucket rewind data --to {to}"))
        rule = {"Status": "Enabled", "Filter": {"Prefix": ""}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
        self.s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
        eventually("the version is released", lambda: self.gateway.admin(f"bucket rewind data --to {to}")["mayBeIncomplete"])
        preview = self.admin(f"bucket rewind data --to {to}")
        self.assertIn("may be incomplete", preview)
        self.assertIn("For 1 key,", preview)

    @pytest.mark.extended
    def test_many_objects(self) -> None:
        count = 100_000 if LONG else 2500
        self.embedded()
        versioned(self.s3, "data")
        load = f"{os.environ['CAIRN_TEST_LOAD']} --endpoint {self.url.removeprefix('http://')} --bucket data --connections 32"
        self.output(f"{load} --objects {count} --bytes 100 put")
        before, to = self.listing(), now()
        self.output(f"{load} --objects {count * 3 // 5} --bytes 70 put")
        self.delete([key for key, _, _ in before[::2]] + [key for key, _, size in self.listing() if size == 100])
        started = time.monotonic()
        self.assertEqual(self.counts(f"--to {to} --apply"), [count, 0, 0])
        print(f"rewound {count:,} keys in {time.monotonic() - started:.0f} s", flush=True)
        self.assertEqual((len(before), self.listing()), (count, before))
        # The load generator verifies every byte.
        self.output(f"{load} --objects {count} --bytes 100 get-each")
