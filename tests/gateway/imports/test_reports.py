"""What the plan and the verdict say: the tenant's limits, removed copies (I9), omitted buckets, and keys that change (I10)."""

import itertools
import re
import threading
import time
from datetime import UTC, datetime
from typing import Any

import pytest
from gateway.imports.sources import Importing, Proxy
from gateway.imports.test_verdict import SAFE, fill, keys_of, read
from harness import ZONES, Cluster, Gateway, Minio, OtherCairn, Postgres, body, client, error_of


def compared_at(report: str) -> datetime:
    return datetime.fromisoformat(re.findall(r"Compared with the source as of (.*) UTC", report)[0]).replace(tzinfo=UTC)


class Reports(Importing):
    def tenant(self) -> Any:
        """Creates the tenant `acme`, and returns its client."""
        self.admin("tenant create acme")
        self.admin("key import --whole-tenant --tenant acme --access-key-id acme --secret-access-key acme-secret")
        return client(self.url, key=("acme", "acme-secret"))

    def test_copies_that_are_removed_after_the_switch_can_be_copied_back(self) -> None:
        self.embedded()
        source, new = OtherCairn(self), self.tenant()
        old, gone = source.s3, ["logs/1", "logs/2", "logs/3"]
        fill(old, "files", *gone, "w", "x", "y", "z")
        old.put_object(Bucket="files", Key="logs/2", Body=body("2"), ServerSideEncryption="AES256", Metadata={"color": "red"})
        self.admin(f"remote add old --s3 {source.url}")
        self.admin("import start old --tenant acme")
        self.admin("import wait old --tenant acme")
        fill(old, "newcomer", "a")
        self.admin("job pause import")
        self.assertIn("not imported: newcomer", self.admin("import switch old --tenant acme"))
        for key in gone:
            old.delete_object(Bucket="files", Key=key)

        # Nothing is removed unless the import has its own bucket for the copies.
        kept = f"import-{self.status('files')['id']}-removed"
        new.create_bucket(Bucket=kept)
        self.admin("tenant set acme --buckets 1")
        self.admin("job resume import")
        self.refused("import wait old --tenant acme", "another bucket of that name")
        self.assertEqual(keys_of(new, kept), [])
        new.delete_bucket(Bucket=kept)
        self.refused("import wait old --tenant acme", "reached its bucket quota")
        self.assertEqual(self.status("files")["versions"], 7)
        self.admin("tenant set acme --buckets 2")

        began = datetime.now(UTC).replace(microsecond=0)
        verdict = self.admin("import wait old --tenant acme")
        for words in ["removed 3 versions", f"{kept} keeps them", "covers 1 of the 2 buckets", "not imported: newcomer", SAFE]:
            self.assertIn(words, verdict)
        self.assertTrue(began <= compared_at(verdict) <= datetime.now(UTC), verdict)
        time.sleep(1)
        self.assertEqual(compared_at(self.admin("import status old/files")), compared_at(verdict))

        self.assertEqual(keys_of(new, "files"), ["w", "x", "y", "z"])
        self.assertEqual(error_of(lambda: read(new, kept, "logs/1")), (403, "AccessDenied"))
        new.delete_bucket_policy(Bucket=kept)
        self.assertEqual(keys_of(new, kept), gone)
        for key in gone:
            new.copy_object(Bucket="files", Key=key, CopySource={"Bucket": kept, "Key": key})
        self.admin(f"bucket delete {kept} --tenant acme")
        self.assertEqual([read(new, "files", key) for key in gone], [b"logs/1", body("2"), b"logs/3"])
        self.assertEqual(new.head_object(Bucket="files", Key="logs/2")["Metadata"]["color"], "red")
        self.assertRegex(self.admin("import status old/files"), "removed 3 versions.* has been deleted")

    @pytest.mark.extended
    def test_every_database_keeps_its_encrypted_copies(self) -> None:
        postgres, source, buckets = Postgres(self, "postgres"), Minio(self), [f"data-{number}" for number in range(6)]
        shard = f'[[additional_databases]]\nconnection = "{postgres.create("second")}"\n'
        self.use(Gateway.on(self, "new", postgres.create("first"), [Cluster(self, zone) for zone in ZONES], shard))
        for bucket in buckets:
            fill(source.s3, bucket, "stays")
            source.s3.put_object(Bucket=bucket, Key="sealed", Body=body(bucket), ServerSideEncryption="AES256")
        for command in [f"remote add old --s3 {source.url}", "import start old", "import wait old", "job pause import"]:
            self.admin(command)
        self.admin("import switch old")
        for bucket in buckets:
            source.s3.delete_object(Bucket=bucket, Key="sealed")
        self.admin("job resume import")
        imports = self.gateway.admin("import wait old")["items"]
        self.assertEqual({int(item["id"]) > 1 << 32 for item in imports}, {False, True})
        for item in imports:
            self.assertEqual(item["removed"]["versions"], 1)
            self.s3.delete_bucket_policy(Bucket=item["removed"]["bucket"])
            self.assertTrue(read(self.s3, item["removed"]["bucket"], "sealed") == body(item["bucket"]))

    @pytest.mark.extended
    def test_the_plan_names_each_limit_of_the_tenant(self) -> None:
        self.embedded()
        source, new = Minio(self), self.tenant()
        old, plan = source.s3, "import start old --dry-run --tenant acme"
        old.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Years": 1}}
        old.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
        for s3, bucket in [(old, "first"), (old, "second"), (new, "own")]:
            fill(s3, bucket)
            s3.put_object(Bucket=bucket, Key="a", Body=bytes(40 << 10))
        self.admin(f"remote add old --s3 {source.url}")
        self.assertNotIn("The tenant acme", self.admin(plan))

        # Each bucket fits the quotas alone.
        for command, refusing, words, allowing in [
            ("set acme --size", "100KiB", "with the import it holds 120.00 KiB", "200KiB"),
            ("set acme --buckets", "3", "bucket quota of 3, and with the import it has 4", "9"),
            ("set acme --max-retention", "30d", "longer default retention: locked (365 days)", "365d"),
        ]:
            self.admin(f"tenant {command} {refusing}")
            self.refused(plan, words)
            self.admin(f"tenant {command} {allowing}")
        self.admin("tenant suspend acme --read-only")
        self.refused(plan, "is suspended, so its clients' writes will fail")
        self.admin("tenant resume acme")
        self.admin("tenant set acme --requests 500 --bandwidth 10MiB")
        self.admin("public-access block --tenant acme")
        for command in ["start", "wait"]:
            self.assertNotIn("Warning", self.admin(f"import {command} old --tenant acme"))
        # The copy counts once.
        notes = self.admin(plan)
        for words in ["longest retention of 365 days", "500 requests per second", "10.00 MiB/s", "Block Public Access"]:
            self.assertEqual(notes.count(words), 1, notes)
        self.assertNotIn("quota", notes)

        self.admin("tenant set acme --size 100KiB")
        self.assertRegex(self.admin("import switch old"), "Warning: .* uploads will get QuotaExceeded")
        self.assertEqual(error_of(lambda: new.put_object(Bucket="first", Key="b", Body=b"b")), (403, "QuotaExceeded"))

    @pytest.mark.extended
    def test_metadata_can_fill_the_quota(self) -> None:
        self.embedded()
        source = Minio(self)
        self.tenant()
        fill(source.s3, "names")
        for number in range(60):
            source.s3.put_object(Bucket="names", Key=f"{number:0200}", Body=b"")
        self.admin(f"remote add old --s3 {source.url}")
        self.admin("tenant set acme --size 10KiB")
        self.refused("import start old --dry-run --tenant acme", "of data and metadata, so uploads will get QuotaExceeded")

    @pytest.mark.extended
    def test_buckets_switch_at_the_same_time(self) -> None:
        self.embedded()
        source, buckets = Minio(self), ["first", "second"]
        proxy, asked, met = Proxy(self, source), {bucket: threading.Event() for bucket in buckets}, dict[str, bool]()
        for bucket in buckets:
            fill(source.s3, bucket, "a")
        for command in [f"remote add old --s3 {proxy.url}", "import start old", "import wait old", "job pause import"]:
            self.admin(command)

        def wait_for_the_other(target: str, content: bytes) -> bytes:
            bucket = re.split("[/?]", target)[1]
            if bucket in asked and "?versioning" in target:
                asked[bucket].set()
                met.setdefault(bucket, all(event.wait(8) for event in asked.values()))
            return content

        proxy.change = wait_for_the_other
        self.admin("import switch old")
        self.assertEqual(met, dict.fromkeys(buckets, True))

    @pytest.mark.extended
    def test_harmless_keys_neither_fail_nor_hide_a_failure(self) -> None:
        self.embedded()
        source = Minio(self)
        old, proxy, lengths = source.s3, Proxy(self, source), itertools.count(1)
        fill(old, "files", "hot", "zone")
        for number in range(30):
            old.put_object(Bucket="files", Key=f"sealed/{number}", Body=b"x", ServerSideEncryption="aws:kms")

        def overwrite(target: str, content: bytes) -> bytes:
            if "versions=" in target:
                old.put_object(Bucket="files", Key="hot", Body=bytes(10 + next(lengths)))
            return content

        proxy.change = lambda target, content: overwrite(target, b"zero" if target.startswith("/files/zone") else content)
        self.admin(f"remote add old --s3 {proxy.url}")
        self.admin("import start old")
        report = self.refused("import wait old", "Not everything is imported: 1 key failed.").stdout
        self.assertIn('"zone": its data does not match', report.splitlines()[-3])
        self.assertIn("30 keys were copied, but no checksum", report)
        self.assertNotIn("sealed/", report)
        self.assertEqual(self.admin("import status --all-keys").count("sealed/"), 30)

        proxy.change = overwrite
        self.assertRegex(self.admin("import wait old"), '1 key changed on the source during the pass.*: "hot"')
        proxy.change = lambda target, content: content
        self.admin("import switch old")
        self.assertIn(SAFE, self.admin("import wait old"))
        self.assertEqual(read(self.s3, "files", "hot"), read(old, "files", "hot"))
