"""Whether "the source can be turned off" is true (I6), and whether the copy survives mistakes and outages (I7)."""

import json
import threading
import urllib.error
import urllib.request
from typing import Any

import pytest
from botocore.exceptions import ClientError
from gateway.imports.sources import Garage, Importing, Proxy
from harness import CREDENTIALS, Minio, SeaweedS3, Source, error_of, eventually

SAFE = "the source can be turned off"


def fill(s3: Any, bucket: str, *keys: str) -> None:
    s3.create_bucket(Bucket=bucket)
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())


def keys_of(s3: Any, bucket: str) -> list[str]:
    return [item["Key"] for item in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def read(s3: Any, bucket: str, key: str) -> bytes:
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def status_of(s3: Any, bucket: str) -> int:
    try:
        return s3.head_object(Bucket=bucket, Key="a")["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def preflight(url: str) -> int:
    headers = {"Origin": "https://app.example", "Access-Control-Request-Method": "PUT"}
    try:
        return urllib.request.urlopen(urllib.request.Request(url, method="OPTIONS", headers=headers), timeout=20).status
    except urllib.error.HTTPError as error:
        return error.code


class Verdict(Importing):
    def copy(self, source: Source | Proxy) -> None:
        for command in [f"remote add old --s3 {source.url}", "import start old", "import wait old"]:
            self.admin(command)

    def unsafe(self, words: str) -> None:
        self.assertNotIn(SAFE, self.refused("import wait old", words).stdout)

    def test_the_verdict_covers_every_bucket_and_every_served_key(self) -> None:
        self.embedded()
        source = Minio(self)
        old, new = source.s3, self.s3
        fill(old, "files", "report", "report/2024.csv")
        self.assertEqual(keys_of(old, "files"), ["report"])
        self.copy(source)
        fill(old, "newcomer", "b")
        fill(old, "taken", "c")
        fill(new, "taken")
        self.unsafe("not imported: newcomer, taken")
        self.refused("import start old", "exists here")

        self.admin("job pause import")
        self.admin("import switch old")
        self.assertEqual(read(new, "files", "report/2024.csv"), b"report/2024.csv")
        self.admin("job resume import")
        self.unsafe("not imported: taken")
        self.assertFalse(self.gateway.admin("import status")["sourceCanBeTurnedOff"])
        self.assertIn("For them, the source can be turned off", self.admin("import wait old/files"))
        self.refused("import accept old/tkaen", "has no bucket")
        self.admin("import accept old/taken")
        verdict = self.admin("import wait old")
        for words in [SAFE, "taken: It was accepted", "No check can see a key below another key"]:
            self.assertIn(words, verdict)

        old.put_object(Bucket="newcomer", Key="late", Body=b"late")
        self.unsafe("1 key changed")
        self.refused("import accept old/newcomer --key b", "reports no problem")
        new.put_object(Bucket="newcomer", Key="late", Body=b"late")
        self.admin("import accept old/newcomer --key late")
        self.assertIn("1 key was accepted", self.admin("import wait old"))
        old.put_object(Bucket="newcomer", Key="late", Body=b"later")
        self.unsafe("1 key changed")
        source.stop()
        self.assertEqual(read(new, "files", "report/2024.csv"), b"report/2024.csv")

    def test_objects_that_seaweedfs_lists_differently(self) -> None:
        self.embedded()
        source, keys = SeaweedS3(self), ["plain", "report", "report/2024.csv", "scan\x1b1.pdf"]
        fill(source.s3, "files", *keys)
        for command in [f"remote add old --s3 {source.url}", "import start old", "import switch old"]:
            self.admin(command)
        # The listing of versions has another character in the place of the control character.
        self.unsafe("has no object under this name")
        self.assertEqual([key["key"] for key in self.status("files")["keys"]], ["scan\ufffd1.pdf"])
        self.admin("import accept old/files --all-keys")
        self.assertIn(SAFE, self.admin("import wait old"))
        source.stop()
        self.assertEqual(keys_of(self.s3, "files"), keys)
        self.assertEqual([read(self.s3, "files", key) for key in keys], [key.encode() for key in keys])

    def test_another_or_an_emptied_source_does_not_erase_the_copy(self) -> None:
        self.embedded()
        source, other = Minio(self), Minio(self, "other")
        fill(source.s3, "files", "a", "b")
        fill(source.s3, "emptied", "a", "b")
        fill(other.s3, "files")
        fill(other.s3, "emptied")
        self.copy(source)
        self.admin("job pause import")
        self.admin("import switch old")
        self.admin(f"remote add old --replace --s3 {other.url}")
        self.assertEqual(error_of(lambda: self.s3.put_object(Bucket="files", Key="a", Body=b""))[0], 503)
        self.admin("job resume import")
        self.unsafe("leads to another server")

        self.admin("job pause import")
        for key in "ab":
            source.s3.delete_object(Bucket="emptied", Key=key)
        self.admin(f"remote set old --s3 {source.url}")
        eventually("the gateway uses the new address", lambda: status_of(self.s3, "files") == 200)
        self.assertEqual(status_of(self.s3, "emptied"), 503)
        self.assertEqual(error_of(lambda: keys_of(self.s3, "emptied"))[0], 503)
        self.admin("job resume import")
        self.unsafe("much emptier: it lists 0 versions, and had 2")
        for request in [self.s3.get_object, self.s3.delete_object]:
            self.assertEqual(error_of(lambda request=request: request(Bucket="emptied", Key="a"))[0], 503)
        self.assertEqual(self.status("emptied")["versions"], 2)
        self.admin("import confirm old/emptied")
        self.assertIn(SAFE, self.admin("import wait old"))
        self.assertEqual((keys_of(self.s3, "files"), keys_of(self.s3, "emptied")), (["a", "b"], []))

    def test_a_source_that_is_emptied_during_a_pass_does_not_erase_the_copy(self) -> None:
        """The first page of 1,000 keys is mostly missing, but half of the source remains until the job has counted it."""
        self.embedded()
        source = Minio(self)
        proxy = Proxy(self, source)
        early, late = [f"early/{number:03}" for number in range(501)], [f"late/{number:03}" for number in range(509)]
        fill(source.s3, "files", *early, *late)
        self.copy(proxy)
        is_first = threading.Lock()

        def delete(keys: list[str]) -> None:
            source.s3.delete_objects(Bucket="files", Delete={"Objects": [{"Key": key} for key in keys]})

        def empty_at_the_first_lookup(target: str, body: bytes) -> bytes:
            if "early" in target and is_first.acquire(blocking=False):
                delete(late)
            return body

        delete(early)
        proxy.change = empty_at_the_first_lookup
        self.unsafe("much emptier: it lists 0 versions, and had 1010")
        self.assertEqual(self.status("files")["versions"], len(late))

    def test_the_copy_survives_the_death_of_the_source(self) -> None:
        self.embedded()
        source, new = Minio(self), self.s3
        for bucket in ["files", "cancelled", "purged"]:
            fill(source.s3, bucket, "a")
        self.copy(source)
        source.stop()
        self.assertRegex(self.admin("import cancel old/cancelled"), "(?s)moved the copy to the trash.*until you purge it")
        self.assertIn("deleted the copy", self.admin("import cancel old/purged --purge"))
        self.assertEqual([bucket["name"] for bucket in self.gateway.admin("trash list")["items"]], ["cancelled"])
        self.admin("trash restore cancelled")
        self.refused("import switch old", "--force")
        report = self.admin("import switch old --force")
        for words in ["The source is lost", "may lack every change since", "The copy has 1 versions, and the source had 1"]:
            self.assertIn(words, report)
        for bucket in ["files", "cancelled"]:
            self.assertEqual(read(new, bucket, "a"), b"a")
            new.put_object(Bucket=bucket, Key="b", Body=b"b")
        source.start()
        self.refused("import start old/files", "an import that has ended")
        self.admin("remote remove old")

    def test_a_bucket_cannot_be_its_own_source(self) -> None:
        """Cairn takes over the source's address and key, while an import still reads from that address."""
        self.embedded()
        source = Minio(self)
        fill(source.s3, "files", "a")
        fill(self.s3, "unrelated", "x")
        self.copy(source)
        self.admin("job pause import")
        self.admin("import switch old")
        source.stop()
        self.gateway.stop()
        self.embedded(source.port)
        self.admin("job resume import")
        self.unsafe("leads to another server")
        self.refused("import confirm old", "cannot be its own source")
        self.assertEqual(error_of(lambda: read(self.s3, "files", "a"))[0], 503)
        self.assertEqual(read(self.s3, "unrelated", "x"), b"x")

    @pytest.mark.extended
    def test_the_plan_names_what_applications_will_notice(self) -> None:
        self.embedded()
        source = Minio(self)
        old, new = source.s3, self.s3
        fill(old, "busy", "a")
        fill(old, "idle")
        old.create_multipart_upload(Bucket="busy", Key="unfinished")
        rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}
        old.put_bucket_lifecycle_configuration(Bucket="busy", LifecycleConfiguration={"Rules": [rule]})
        upload = {"Bucket": "busy", "Key": "public", "Body": b"", "ACL": "public-read"}
        old.put_object(**upload)
        self.assertLess(preflight(f"{source.url}/busy/a"), 300)
        self.copy(source)
        plan = self.admin("import start old --dry-run")
        for words in ["busy: Open multipart uploads", "--cors FILE", "--ownership FILE", "slash", "No check can see"]:
            self.assertIn(words, plan)
        self.assertNotIn("idle: Open multipart uploads", plan)

        old.delete_bucket_lifecycle(Bucket="busy")
        self.assertIn("no longer has its lifecycle rules", self.admin("import switch old"))
        rules = self.admin("import wait old").split("They were: ")[1].split("</LifecycleConfiguration>")[0]
        # The commands that the notes name keep the old behaviour.
        documents = {
            "lifecycle": f"{rules}</LifecycleConfiguration>",
            "cors": json.dumps({"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["PUT"]}]}),
            "ownership": json.dumps({"Rules": [{"ObjectOwnership": "ObjectWriter"}]}),
        }
        for kind, document in documents.items():
            (self.directory / kind).write_text(document)
            setter = "lifecycle set busy --apply --rules" if kind == "lifecycle" else f"bucket set busy --{kind}"
            self.admin(f"{setter} {kind}")
        self.assertEqual(new.get_bucket_lifecycle_configuration(Bucket="busy")["Rules"], [rule])
        self.assertLess(preflight(f"{self.url}/busy/a"), 300)
        new.put_object(**upload)

    def test_a_remote_keeps_what_a_change_does_not_name(self) -> None:
        self.embedded()
        source, new = Minio(self), self.s3
        for s3, bucket in [(source.s3, "replica"), (new, "photos")]:
            fill(s3, bucket)
            s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        self.admin("tenant create acme")
        self.admin(f"remote add far --s3 {source.url} --allow replica --allow acme=acme-*")
        rule = {"Status": "Enabled", "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::replica"}}
        new.put_bucket_replication(Bucket="photos", ReplicationConfiguration={"Role": "arn:aws:iam:::role/far", "Rules": [rule]})

        def change(command: str) -> tuple[list[str], list[str]]:
            found = self.gateway.admin(f"remote {command}")
            return [f"{grant['tenant']}={grant['bucket']}" for grant in found["allow"]], found.get("warnings", [])

        both = ["default=replica", "acme=acme-*"]
        self.assertEqual(change("set far --credentials --backlog-limit 5000"), (both, []))
        self.refused("remote set far --credentials", "Check the remote's access key", AWS_SECRET_ACCESS_KEY="wrong-secret")
        self.refused("remote set far --webhook http://127.0.0.1:1", "does not apply")
        self.refused("remote set far --disallow rpelica", "no such grant")
        lost = ["the bucket photos of the tenant default may no longer replicate to replica"]
        self.assertEqual(change(f"add far --replace --s3 {source.url} --allow acme=acme-*"), (both[1:], lost))
        source.stop()
        self.assertEqual(change("set far --allow replica --disallow acme=acme-*"), (both[:1], []))

        hook = f"http://127.0.0.1:{self.free_port()}"
        self.assertEqual(change(f"add hook --webhook {hook} --tenant acme")[0], ["acme=None"])
        for _ in range(2):
            self.assertEqual(change(f"add hook --replace --webhook {hook}")[0], [])

    @pytest.mark.extended
    def test_garage(self) -> None:
        self.embedded()
        source, key = Garage(self), dict(zip(CREDENTIALS, Garage.KEY, strict=True))
        old, keys = source.s3, ["a b+c", "data-old/1", "data/1", "folder/", "ünï"]
        fill(old, "files", "deleted", *keys)
        old.put_object(Bucket="files", Key="data/1", Body=b"typed", ContentType="a/b", Metadata={"color": "red"})
        self.output(f"cairn admin --data new remote add old --s3 {source.url}", **key)
        for command in ["start --dry-run", "start", "wait"]:
            self.admin(f"import {command} old")
        old.delete_object(Bucket="files", Key="deleted")
        self.admin("import switch old")
        self.assertIn(SAFE, self.admin("import wait old"))
        expected = [read(old, "files", key) for key in keys]
        source.stop()
        self.assertEqual(keys_of(self.s3, "files"), keys)
        self.assertEqual([read(self.s3, "files", key) for key in keys], expected)
        found = self.s3.head_object(Bucket="files", Key="data/1")
        self.assertEqual((found["ContentType"], found["Metadata"]), ("a/b", {"color": "red"}))
