"""Server access logs: every request is in them once, in AWS's format, and only where their configuration allows (H1)."""

import json
import re
import time
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any
from urllib.parse import unquote

import pytest
from gateway.audit_trail.trail import HOSTILE, Trail, enable, keys_in, request_id
from gateway.tenants.accounting import exchange
from gateway.tenants.provider import Tenant
from gateway.tenants.test_accounting import Store, each, run_all
from gateway.tenants.workloads import S3
from harness import Gateway, client, error_of, eventually, http_get

# These address no bucket that exists.
WITHOUT_BUCKET = {"ListBuckets", "CreateBucket", "Sts", "Iam"}
DENIED, INVALID_TARGET = (403, "AccessDenied"), (400, "InvalidTargetBucketForLogging")


def statement(effect: str, action: str, resource: str) -> dict[str, str]:
    return {"Effect": effect, "Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{resource}"}


class Logs(Trail):
    def restart(self) -> None:
        """A clean stop writes the waiting lines."""
        self.assertEqual(self.gateway.stop(), 0)
        self.embedded(self.gateway.port)

    def check_configuration(self, acme: Tenant, other: Tenant) -> None:
        self.assertNotIn("LoggingEnabled", acme.s3.get_bucket_logging(Bucket="data"))
        foreign = self.gateway.admin("bucket show logs --tenant other")["alias"]
        public = statement("Allow", "PutObject", "logs/*") | {"Principal": "*"}
        other.s3.put_bucket_policy(Bucket="logs", Policy=json.dumps({"Statement": [public]}))
        for target in [foreign, "missing", "data"]:
            self.assertIn(error_of(lambda target=target: enable(acme.s3, "data", target)), [INVALID_TARGET, DENIED])
        self.assertEqual(error_of(lambda: enable(acme.s3, "data", prefix="x" * 513)), (400, "InvalidArgument"))

        statements = [statement("Allow", "PutBucketLogging", "data"), statement("Allow", "PutObject", "logs/team/*")]
        policy = self.saved("policy", {"Statement": [*statements, statement("Deny", "PutObject", "logs/team/secret/*")]})
        key = self.gateway.admin(f"key create --whole-tenant --policy {policy} --tenant acme")
        limited = client(self.url, key=(key["accessKeyId"], key["secretAccessKey"]))
        for target, prefix in [("logs", ""), ("logs", "team"), ("logs", "team/"), ("logs", "team/secret/a"), ("missing", "")]:
            self.assertEqual(error_of(lambda place=(target, prefix): enable(limited, "data", *place)), DENIED, prefix)
        enable(limited, "data", prefix="team/a/")
        self.admin(f"key delete {key['accessKeyId']}")

        document = self.saved("logging", {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": "b/"}})
        self.assertNotEqual(self.as_tenant(f"bucket set data --logging {document}").returncode, 0)
        shown = acme.s3.get_bucket_logging(Bucket="data")["LoggingEnabled"]
        self.assertEqual(shown, {"TargetBucket": "logs", "TargetPrefix": "team/a/"})
        enable(other.s3, "data")

    def test_lines_hold_only_text_and_only_their_tenants_requests(self) -> None:
        self.serve(f"cairn serve --data new {self.admin_api_options('acme')}")
        acme, other = Tenant(self.gateway, "acme"), Tenant(self.gateway, "other")
        for tenant in [acme, other]:
            tenant.s3.create_bucket(Bucket="logs")
        self.check_configuration(acme, other)

        put = request_id(acme.s3.put_object(Bucket="data", Key=HOSTILE, Body=b"12345"))
        url = acme.url(self.gateway, HOSTILE)
        address, target = re.findall("//([^/]+)(.*)", url)[0]
        headers = {"User-Agent": 'x" "y\\ \t\x9b[2J', "Referer": 'http://a.test/ " b?token=hidden'}
        got = exchange(address, "GET", target, b"", headers).headers["x-amz-request-id"]
        alias = self.gateway.admin("bucket show data --tenant acme")["alias"]
        self.assertEqual(error_of(lambda: other.s3.get_object(Bucket=alias, Key="probe")), DENIED)
        self.assertEqual(error_of(lambda: other.s3.get_bucket_logging(Bucket=alias)), DENIED)
        other.s3.put_object(Bucket="data", Key="foreign")
        deleted = request_id(acme.s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": "-"}, {"Key": "a b"}]}))
        self.restart()

        text = self.log_text(acme.s3)
        for secret in [re.findall("Signature=(\\w+)", url)[0], "hidden", "foreign", other.keys["AWS_ACCESS_KEY_ID"]]:
            self.assertNotIn(secret, text)
        lines = self.parsed(text)
        of = {name: [line for line in lines if line.request_id == name] for name in [put, got, deleted]}
        [written], [read] = of[put], of[got]
        self.assertEqual((written.operation, unquote(written.key), written.size), ("REST.PUT.OBJECT", HOSTILE, "5"))
        self.assertEqual((read.bucket, read.address, read.status, read.sent), ("data", "127.0.0.1", "200", "5"))
        self.assertRegex(read.requester, rf"^arn:aws:iam::\d{{12}}:user/{acme.keys['AWS_ACCESS_KEY_ID']}$")
        self.assertRegex(unquote(read.user_agent), r'^x" "y.*\[2J$')
        bulk = [("REST.POST.MULTI_OBJECT_DELETE", ""), ("BATCH.DELETE.OBJECT", "-"), ("BATCH.DELETE.OBJECT", "a b")]
        self.assertEqual([(line.operation, unquote(line.key)) for line in of[deleted]], bulk)
        self.assertEqual([(line.requester, line.error) for line in lines if line.key == "probe"], [("", "AccessDenied")])
        self.assertEqual([line.key for line in self.lines(other.s3)], ["foreign"])
        self.assertRegex(" ".join(keys_in(acme.s3)), r"^team/a/\d{4}(-\d\d){5}-[0-9A-F]{16}$")

    def test_a_download_that_outlasts_the_shutdown_has_its_line(self) -> None:
        self.serve("cairn serve --data new --shutdown-timeout 1s")
        acme = Tenant(self.gateway, "acme")
        acme.s3.create_bucket(Bucket="logs")
        acme.s3.put_object(Bucket="data", Key="large", Body=bytes(16 << 20))
        enable(acme.s3, "data")
        with urllib.request.urlopen(acme.url(self.gateway, "large"), timeout=60):
            self.restart()
        [line] = [line for line in self.lines(acme.s3) if line.key == "large"]
        self.assertLess(int(line.sent), int(line.size))

    def status(self) -> str:
        return self.shell("cairn status --data new").stdout

    def test_the_tenant_and_the_status_are_told_of_lost_lines(self) -> None:
        """H4."""
        self.serve("cairn serve --data new")
        acme = Tenant(self.gateway, "acme")
        acme.s3.create_bucket(Bucket="logs")
        acme.s3.put_object(Bucket="data", Key="a", Body=bytes(2048))
        enable(acme.s3, "data")
        self.admin("tenant set acme --size 1KiB")
        self.assertIn("cannot be written because of a full quota", self.admin("bucket show data --tenant acme"))
        acme.s3.head_bucket(Bucket="data")
        self.assertEqual(self.gateway.stop(), 0)
        self.serve("cairn serve --data new --bucket-log-interval 1s", self.gateway.port)
        self.assertRegex(self.status(), "The tenant acme uses 200% of its quota.*\n- Bucket data of the tenant acme.*lost 1 line")

        acme.s3.head_bucket(Bucket="data")
        eventually("the loss is shown", lambda: "lost 2 lines" in self.admin("bucket show data --tenant acme"))
        self.admin("tenant set acme --size 1GiB")
        acme.s3.head_bucket(Bucket="data")
        eventually("the logs continue", lambda: keys_in(acme.s3))
        mark, _ = self.lines(acme.s3)
        self.assertEqual((mark.operation, mark.error, mark.size), ("CAIRN.LOST.LINES", "QuotaExceeded", "1"))
        self.admin("bucket delete logs --tenant acme")
        acme.s3.create_bucket(Bucket="logs")
        self.assertIn("because of a deleted target", self.admin("bucket show data --tenant acme"))

    def test_a_migration_delivers_each_line_from_before_its_freeze_once(self) -> None:
        self.serve("cairn serve --data new --shutdown-timeout 1s")
        acme = Tenant(self.gateway, "acme")
        acme.s3.create_bucket(Bucket="logs")
        enable(acme.s3, "data")
        (self.directory / "target.toml").write_text(f'data = "{self.directory}/target"\n')
        self.admin(f"migrate start --to {self.directory}/target.toml")
        self.admin("migrate wait")
        (self.directory / "target.toml").write_text(f'data = "{self.directory}/unrelated"\n')
        # Each has its response while the source still accepts writes.
        expected = [request_id(acme.s3.head_bucket(Bucket="data"))]
        with ThreadPoolExecutor() as pool:
            finish = pool.submit(self.admin, "migrate finish")
            while not finish.done():
                reads = [request_id(acme.s3.head_bucket(Bucket="data")) for _ in range(5)]
                if self.gateway.admin("migrate status")["state"] != "following":
                    break
                expected += reads
            finish.result()
        self.gateway.stop()
        self.assertFalse((self.directory / "unrelated").exists(), "only the start of a migration reads its configuration")
        self.output("mv new source; mv target new")
        self.embedded(self.gateway.port)
        found = Counter(line.request_id for line in self.lines(acme.s3))
        self.assertEqual({found[name] for name in expected}, {1})

    def test_denied_requests_do_not_postpone_the_deletion_of_a_tenant(self) -> None:
        """M7."""
        self.serve("cairn serve --data new")
        acme = Tenant(self.gateway, "acme")
        acme.s3.create_bucket(Bucket="logs", ObjectLockEnabledForBucket=True)
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 1}}}
        acme.s3.put_object_lock_configuration(Bucket="logs", ObjectLockConfiguration=lock)
        enable(acme.s3, "data")
        self.admin("tenant terminate acme --grace 30d --read-only --apply")
        self.assertEqual(error_of(lambda: acme.s3.put_object(Bucket="data", Key="a"))[0], 403)
        self.restart()
        [key] = keys_in(acme.s3)
        head = acme.s3.head_object(Bucket="logs", Key=key)
        self.assertLess(head["ObjectLockRetainUntilDate"] - head["LastModified"], timedelta(minutes=1))

    def test_lines_have_the_27_fields_of_aws(self) -> None:
        self.serve("cairn serve --data new")
        self.s3.create_bucket(Bucket="logs")
        self.s3.create_bucket(Bucket="data", ObjectOwnership="ObjectWriter")
        self.s3.delete_public_access_block(Bucket="data")
        enable(self.s3, "data")
        self.s3.put_object(Bucket="data", Key="a", Body=b"12345", ACL="public-read")
        self.s3.copy_object(Bucket="data", Key="b", CopySource="data/a")
        self.assertEqual(http_get(f"{self.url}/data/a"), "12345")
        self.restart()
        lines = [re.findall(r'\[.*?\]|".*?"|\S+', line) for line in self.log_text(self.s3).splitlines()]
        self.assertEqual({(len(line), line[12], f"http://{line[22]}") for line in lines}, {(27, "5", self.url)})
        needs_acl = {"REST.PUT.OBJECT": "-", "REST.COPY.OBJECT": "-", "REST.COPY.OBJECT_GET": "-", "REST.GET.OBJECT": "Yes"}
        self.assertEqual({line[6]: line[25] for line in lines}, needs_acl)

    @pytest.mark.extended
    def test_log_objects_are_ordinary_objects_but_cause_no_lines(self) -> None:
        self.embedded_with_metrics("--bucket-log-interval 1s")
        acme = Tenant(self.gateway, "acme")
        acme.s3.create_bucket(Bucket="logs", ObjectLockEnabledForBucket=True)
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
        acme.s3.put_object_lock_configuration(Bucket="logs", ObjectLockConfiguration=lock)
        encryption = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        acme.s3.put_bucket_encryption(Bucket="logs", ServerSideEncryptionConfiguration=encryption)
        enable(acme.s3, "data", prefix="p/", TargetObjectKeyFormat={"PartitionedPrefix": {"PartitionDateSource": "EventTime"}})
        enable(acme.s3, "logs", "data", "of-logs/")
        self.admin("tenant suspend acme --read-only")
        acme.s3.head_bucket(Bucket="data")
        eventually("the line is written", lambda: self.metric("cairn_bucket_log_lines_total"))
        time.sleep(4)
        self.assertEqual(self.metric("cairn_bucket_log_lines_total"), 1)

        [key] = keys_in(acme.s3)
        self.assertRegex(key, r"^p/\d{12}/us-east-1/data/(\d{4})/(\d\d)/(\d\d)/\1-\2-\3-00-00-00-[0-9A-F]{16}$")
        head = acme.s3.head_object(Bucket="logs", Key=key)
        self.assertEqual((head["ObjectLockMode"], head["ServerSideEncryption"]), ("COMPLIANCE", "AES256"))
        eventually("the log object is billed", lambda: self.traffic("--tenant acme --bucket logs")["writes"] == 4)

    @pytest.mark.extended
    def test_lost_and_capped_lines_are_counted(self) -> None:
        self.embedded_with_metrics("--bucket-log-interval 1s")
        for bucket in ["data", "logs"]:
            self.s3.create_bucket(Bucket=bucket)
        enable(self.s3, "data")
        for _ in range(200):
            self.assertEqual(http_get(f"{self.url}/data/{'k' * 1000}"), "")
        allowed = request_id(self.s3.head_bucket(Bucket="data"))
        capped = self.metric("cairn_bucket_log_lines_capped_total")
        eventually("the rest is written", lambda: self.metric("cairn_bucket_log_lines_total") + capped == 201)
        text = self.log_text(self.s3)
        self.assertTrue(200_000 < len(text) < 300_000 and allowed in text, len(text))

        def lose_one(count: int) -> None:
            self.s3.head_bucket(Bucket="data")
            eventually("the line is lost", lambda: self.metric('cairn_bucket_log_lines_lost_total{cause="refused"}') == count)

        self.admin("bucket set logs --size 1KiB")
        lose_one(1)
        self.admin("bucket delete logs")
        self.s3.create_bucket(Bucket="logs")
        lose_one(2)
        self.assertEqual(keys_in(self.s3), [])
        self.assertIn("The target bucket was deleted", self.admin("bucket show data --document logging"))
        self.gateway.wait_for_log("refuses server access logs.*data.*logs")

        document = json.dumps({"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": ""}})
        self.output('echo "$DOCUMENT" | cairn admin --data new bucket set data --logging -', DOCUMENT=document)
        self.s3.head_bucket(Bucket="data")
        eventually("the new target gets lines", lambda: keys_in(self.s3))


@pytest.mark.extended
class EveryOperation(Trail, Store):
    def balancer(self, gateways: list[Gateway]) -> str:
        address = self.free_address()
        servers = "".join(f"  server {gateway.name} 127.0.0.1:{gateway.port}\n" for gateway in gateways)
        timeouts = "".join(f"  timeout {name} 2m\n" for name in ["connect", "client", "server"])
        (self.directory / "haproxy.cfg").write_text(
            f"global\n  maxconn 100\nlisten s3\n  bind {address}\n  mode tcp\n  balance roundrobin\n{timeouts}{servers}"
        )
        self.spawn("haproxy", ["haproxy", "-db", "-f", "haproxy.cfg"])
        eventually("HAProxy listens", lambda: self.shell(f"curl --noproxy '*' -s http://{address}").returncode == 0)
        return address

    def test_each_request_through_three_gateways_is_logged_once(self) -> None:
        self.open_store(is_clustered=True)
        self.add_remotes()
        options: dict[str, Any] = {"CAIRN_WEBSITE_DOMAIN": "web.test"}
        others = [self.opened(self.clustered_gateway(name, **options)) for name in ["second", "third"]]
        gateways, s3 = [self.gateway, *others], client(self.url, key=(self.acme.key.access_key, self.acme.key.secret_key))
        s3.create_bucket(Bucket="logs")
        workloads = self.prepare(list(S3))
        each(lambda bucket: enable(s3, bucket, prefix=f"{bucket}/"), {workload.scene.bucket for workload in workloads})
        # Every gateway sees a change of settings after this time (R3).
        time.sleep(2)
        self.acme.address = self.balancer(gateways)
        run_all(workloads)
        self.assertEqual([workload.name for workload in workloads if not workload.is_as_expected()], [])
        self.assertEqual(len({workload.response.headers["x-amz-id-2"] for workload in workloads}), 3)
        self.assertEqual([gateway.stop() for gateway in gateways], [0] * 3)

        self.serve(self.script, self.gateway.port)
        lines = self.lines(s3)
        logged = [workload for workload in workloads if workload.name not in WITHOUT_BUCKET]
        names = {workload.response.headers["x-amz-request-id"]: workload.name for workload in workloads}
        expected = Counter((workload.name, workload.scene.bucket, str(workload.response.status)) for workload in logged)
        found = Counter((names.get(line.request_id), line.bucket, line.status) for line in lines if line.request)
        self.assertEqual((found - expected, expected - found), (Counter(), Counter()))
        # As on AWS, each key of a bulk deletion and the source of a copy have a line without a request.
        further = Counter(line.operation for line in lines if not line.request)
        self.assertEqual(further, {"BATCH.DELETE.OBJECT": 3, "REST.COPY.OBJECT_GET": 2, "REST.COPY.PART_GET": 1})
        print(f"{len(logged)} requests have {len(lines)} lines")
