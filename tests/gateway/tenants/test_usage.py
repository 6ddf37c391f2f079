"""A provider bills from the usage history."""

import csv
import io
import json
import urllib.request
from collections import Counter

import pytest
from botocore import UNSIGNED
from gateway.tenants.provider import Connection, Provider, Tenant
from harness import client, error_of, eventually


@pytest.mark.extended
class Usage(Provider):
    def restart(self, script: str) -> None:
        self.gateway.stop()
        self.metrics = self.free_address()
        self.serve(f"{script} --metrics-listen {self.metrics} --website-domain web.test", self.gateway.port)

    def bill(self, script: str) -> None:
        """M2: allowed requests are billed, anonymous ones too, and denied ones are not."""
        acme, expected = Tenant(self.gateway, "acme"), Counter[str]()

        def billed(kind: str, response: dict, received: int = 0) -> None:
            sent = response["ResponseMetadata"]["HTTPHeaders"].get("content-length", 0)
            expected.update({kind: 1, "bytesIn": received, "bytesOut": int(sent)})

        for key in ["public/index.html", "private", "gone"]:
            billed("writes", acme.s3.put_object(Bucket="data", Key=key, Body=bytes(1_000_000)), 1_000_000)
        billed("deletes", acme.s3.delete_object(Bucket="data", Key="gone"))
        billed("lists", acme.s3.list_objects_v2(Bucket="data"))
        response = acme.s3.get_object(Bucket="data", Key="private", Range="bytes=0-99")
        billed("reads", response)
        response["Body"].read()
        self.assertEqual(error_of(lambda: acme.s3.head_object(Bucket="data", Key="gone"))[0], 404)
        expected["reads"] += 1
        statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/public/*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        billed("writes", acme.s3.put_bucket_policy(Bucket="data", Policy=policy), len(policy))
        (self.directory / "site.json").write_text('{"IndexDocument": {"Suffix": "index.html"}}')
        self.admin("bucket set data --website site.json --tenant acme")
        alias = self.gateway.admin("bucket show data --tenant acme")["alias"]
        # A gateway that stops saves its last counts.
        self.restart(script)
        self.assertEqual(self.traffic("--tenant acme"), expected)

        for path, host in [(f"/{alias}/public/index.html", {}), ("/public/", {"Host": f"{alias}.web.test"})]:
            self.assertEqual(Connection(self.url + path, **host).send(), (200, 1_000_000))
            self.assertEqual(Connection(self.url + path.replace("public/", "private"), **host).send()[0], 403)
            expected.update(reads=1, bytesOut=1_000_000)
        self.assertEqual(Connection(acme.url(self.gateway, "private").replace("private", "forged")).send()[0], 403)
        self.assertEqual(error_of(lambda: self.s3.get_object(Bucket=alias, Key="private"))[0], 403)
        anonymous = client(self.url, signature_version=UNSIGNED, request_checksum_calculation="when_supported")
        batch = anonymous.delete_objects(Bucket=alias, Delete={"Objects": [{"Key": "private"}]})
        self.assertEqual([error["Code"] for error in batch["Errors"]], ["AccessDenied"])
        tagging = {"Bucket": alias, "Key": "private", "Tagging": {"TagSet": [{"Key": "k", "Value": ""}] * 2}}
        self.assertEqual(error_of(lambda: anonymous.put_object_tagging(**tagging))[0], 400)
        self.assert_traffic("--tenant acme", expected)

        size = 'cairn_bucket_size_bytes{tenant="acme",bucket="data"} 2000000\n'
        eventually(
            "the size is reported",
            lambda: size.encode() in urllib.request.urlopen(f"http://{self.metrics}/metrics/buckets").read(),
        )
        eventually("the size is billed", lambda: self.used("--tenant acme")["byteHours"])
        self.assertLessEqual(self.used("--tenant acme")["byteHours"]["STANDARD"], 2 * 2_000_000)

        self.admin("bucket delete data --tenant acme")
        self.assertIn("Your default tenant has no groups", self.admin("group list"))
        self.s3.create_bucket(Bucket="2027-01")
        self.s3.head_bucket(Bucket="2027-01")
        self.assert_traffic("--bucket 2027-01", Counter(reads=1))
        rows = list(csv.DictReader(io.StringIO(self.admin("usage --from yesterday --output CSV"))))
        self.assertEqual([(row["tenant"], row["bucket"]) for row in rows], [("acme", "data"), ("default", "'2027-01")])
        self.assertEqual({row["complete"] for row in rows}, {"false"})
        self.assertEqual(int(rows[0]["bytes_out"]), expected["bytesOut"], "a deleted bucket keeps its history")
        self.assertRegex(self.admin("usage --from yesterday --by tenant --step hour"), r"TENANT +START +READS(.|\n)*\nacme +20")

        self.refused("usage --from today --tenant acmee", "no tenant")
        self.refused("usage --from today --bucket dat", "no bucket")
        self.refused("usage --from 31.01.2027", "a date such as")
        self.refused("usage --to today", "--from")
        self.refused("tenant create other --output csv", "No request was sent")

    def test_embedded(self) -> None:
        self.embedded()
        self.bill("cairn serve --data new")

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.bill("cairn serve --config new.toml")
