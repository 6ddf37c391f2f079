"""An awkward workload is replicated, and a new store is recovered with the commands of the guide."""

import json
import random
import re
from pathlib import Path
from typing import Any

from gateway.changes.receivers import EXISTING, Changing, contents, in_days, replication, versioned, versions
from harness import KEY, LONG, SECRET, SEED, Minio, OtherCairn, Source, client, eventually

GUIDE = (Path(__file__).parents[3] / "docs/how-to/replication.md").read_text()
BUCKET = "acme-photos"
ORDINARY = ["a", "a b+%20&=?#", "é/日本/😀", "dir/file", "quote'\"<>", "tab\there", "dot.", " space ", "dir/", "empty/"]
AWKWARD = ["/a", "x//y", "x/./y", "x/../y", "a/below", "dir", "long/" + "n" * 300, "dir__XLDIR__", "back\\slash"]
METADATA = [{}, {"note": "a\tb"}, {"note": "two  spaces"}, {"a_b": "=?utf-8?q?x?="}, {"long": "x" * 1500}, {"empty": ""}]


class Recovery(Changing):
    def test_minio(self) -> None:
        self.assertFalse(self.lose_and_recover(Minio(self)) & set(ORDINARY))

    def test_cairn(self) -> None:
        self.assertFalse(self.lose_and_recover(OtherCairn(self)))

    def change(self, choices: random.Random, key: str, number: int) -> None:
        s3, name = self.s3, {"Bucket": BUCKET, "Key": key}
        listed = s3.list_object_versions(Bucket=BUCKET, Prefix=key)
        marker, version = (
            next((row["VersionId"] for row in listed.get(kind, []) if row["Key"] == key), None)
            for kind in ["DeleteMarkers", "Versions"]
        )
        action = choices.choice(["put", "put", "put", "delete", "undelete", "undelete", "tag", "hold"])
        if action == "undelete" and marker:
            s3.delete_object(**name, VersionId=marker)
        elif action == "delete" and version:
            s3.delete_object(**name)
        elif key.endswith("/"):
            s3.put_object(**name)
        elif action == "tag" and version:
            s3.put_object_tagging(**name, VersionId=version, Tagging={"TagSet": [{"Key": "n", "Value": f"{number} +"}]})
        elif action == "hold" and version:
            s3.put_object_legal_hold(**name, VersionId=version, LegalHold={"Status": choices.choice(["ON", "OFF"])})
        else:
            mode = choices.choice([None, None, "GOVERNANCE", "COMPLIANCE"])
            lock = {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": in_days(1)} if mode else {}
            data = f"{number},".encode() * choices.choice([1, 20_000])
            s3.put_object(**name, Body=data, Metadata=choices.choice(METADATA), **lock)

    def described(self, s3: Any, left_out: set[str]) -> dict[tuple[str, bytes], list[Any]]:
        """The metadata, the lock and the tags of each version's newest copy."""
        found: dict[tuple[str, bytes], list[Any]] = {}
        for row in s3.list_object_versions(Bucket=BUCKET)["Versions"]:
            name = {"Bucket": BUCKET, "Key": row["Key"], "VersionId": row["VersionId"]}
            if row["VersionId"] not in left_out:
                got = s3.get_object(**name)
                tags = s3.get_object_tagging(**name)["TagSet"] if row["Size"] else []
                lock = [got.get("ObjectLockMode"), got.get("ObjectLockLegalHoldStatus") == "ON"]
                metadata = {name: value for name, value in got["Metadata"].items() if value}
                found.setdefault((row["Key"], got["Body"].read()), [metadata, lock, tags])
        return found

    def as_tenant(self) -> None:
        created = self.admin("key create --tenant acme --whole-tenant")
        key_id, secret = re.findall(r"^aws_\w+ = (.*)", created, re.MULTILINE)
        self.s3 = client(self.url, key=(key_id, secret))

    def lose_and_recover(self, destination: Source) -> set[str]:
        """Returns the keys that have a failed version."""
        self.embedded()
        versioned(destination.s3, BUCKET, ObjectLockEnabledForBucket=True)
        self.save_key("offsite.ini", self.restricted_key(destination, BUCKET))
        self.save_key("recovery.ini", (KEY, SECRET))
        (self.directory / "rules.json").write_text(json.dumps(replication("offsite", BUCKET, **EXISTING)))
        self.admin("tenant create acme")
        self.admin(f"remote add offsite --s3 {destination.url} --credentials offsite.ini --allow 'acme=acme-*'")
        self.as_tenant()
        versioned(self.s3, BUCKET, ObjectLockEnabledForBucket=True)
        self.admin(f"bucket set {BUCKET} --replication rules.json --tenant acme")

        # The ordinary keys come first, so that they win each conflict of names.
        choices = random.Random(SEED)
        for keys in [ORDINARY, AWKWARD + choices.choices(ORDINARY + AWKWARD, k=800 if LONG else 100)]:
            for key in keys:
                self.change(choices, key, choices.randrange(1 << 40))
            waited = self.gateway.run(f"replication wait {BUCKET} --tenant acme")
        failures = self.gateway.admin(f"replication failures {BUCKET} --tenant acme")["items"]
        failed_keys = {failure["key"] for failure in failures}
        self.assertEqual(waited.returncode, int(bool(failures)), waited.stderr)
        report = self.gateway.admin(f"replication verify {BUCKET} --tenant acme")
        self.assertEqual({found["kind"] for found in report["differences"]} - {"failed"}, set(), report)
        expected = self.described(self.s3, {failure["versionId"] for failure in failures})
        current = {key: data for key, data in contents(self.s3, BUCKET).items() if key not in failed_keys}
        print(f"{len(expected)} versions arrived, and {len(failures)} failed, of the keys {sorted(failed_keys)}", flush=True)

        self.gateway.stop()
        self.output("rm -r new")
        self.embedded()
        before = versions(destination.s3, BUCKET)
        commands = re.findall(r"```sh\n(.*?)```", GUIDE.split("## Recover a lost store")[1], re.DOTALL)[0]
        self.output(commands.replace("https://s3.offsite.example", destination.url), CAIRN_DATA="new")
        self.as_tenant()
        self.assertEqual(contents(self.s3, BUCKET), current)
        # MinIO keeps no version of a folder object that was deleted.
        expected = {name: value for name, value in expected.items() if name[0] in before or not name[0].endswith("/")}
        self.assertEqual(self.described(self.s3, set()), expected)
        self.assertEqual(versions(destination.s3, BUCKET), before)
        self.put("after", bucket=BUCKET)
        eventually("replication continues", lambda: "after" in contents(destination.s3, BUCKET))
        return failed_keys
