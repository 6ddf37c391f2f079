"""Policies cause a limited amount of work and memory (A9), and a tenant pays for its own denials but for no stranger's (M2)."""

import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from botocore.exceptions import ClientError
from gateway.tenants.costly_policies import (
    BUDGET_MIB,
    KEY,
    LONG_TAG,
    SERVE,
    SHAPES,
    TAGGING,
    BusyUser,
    largest,
    peak_mib,
    resources,
    text_of,
)
from gateway.tenants.iam import Caller, allow, manager
from gateway.tenants.provider import Connection, Provider

TOO_COSTLY = "more work than one request may cause"


def code_of(request: Callable[[], Any]) -> str:
    try:
        request()
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "OK"


class Work(Provider):
    def test_all_policies_of_a_request_share_one_limit(self) -> None:
        self.embedded()
        user = BusyUser(self.gateway, manager(self.gateway, "acme"))
        upload = {"Bucket": "data", "Key": KEY, "Tagging": TAGGING}

        with self.subTest("long lists of plain resources stay within the limit"):
            user.set_policies(largest(SHAPES["prefixes of the key"]))
            user.s3.put_object(**upload)
            self.assertEqual((user.read("file"), user.read("500")), ("OK", "AccessDenied"))

        with self.subTest("letter case is ignored in any script"):
            condition = {"ForAnyValue:StringEqualsIgnoreCase": {"s3:RequestObjectTagKeys": ["x", "\u03c3" * len(LONG_TAG) + "9"]}}
            user.set_policies([allow("s3:*", Effect="Deny", Condition=condition)])
            self.assertEqual(code_of(lambda: user.s3.put_object(**upload)), "AccessDenied")
            user.s3.put_object(Bucket="data", Key=KEY, Tagging="y=1")

        for shape in ["letter case in statements", "prefixes of tags", "numbers"]:
            user.set_policies(largest(SHAPES[shape]))
            with self.subTest(shape), self.assertRaisesRegex(ClientError, f"AccessDenied.*{TOO_COSTLY}"):
                user.s3.put_object(**upload)

    def test_a_batch_has_a_limit_too(self) -> None:
        self.embedded()
        owner = manager(self.gateway, "acme")
        batch = {"Objects": [{"Key": f"{KEY[4:]}{number}"} for number in range(1000)]}
        ordinary = resources([f"data/{number}/*" for number in range(300)] + ["data/*/private/*"] * 20)
        owner.s3.put_bucket_policy(Bucket="data", Policy=text_of([ordinary[0] | {"Principal": "*"}]))
        self.assertEqual(len(owner.s3.delete_objects(Bucket="data", Delete=batch)["Deleted"]), 1000)

        costly = resources([f"data/*{'a' * length}ba*" for length in range(500, 530)])
        owner.s3.put_bucket_policy(Bucket="data", Policy=text_of([costly[0] | {"Principal": "*"}]))
        result = owner.s3.delete_objects(Bucket="data", Delete=batch)
        self.assertIn(len(result["Deleted"]), range(1, 100))
        self.assertEqual({TOO_COSTLY in error["Message"] for error in result["Errors"]}, {True})
        owner.s3.delete_bucket_policy(Bucket="data")


@pytest.mark.extended
class Memory(Provider):
    def test_policies_of_many_buckets(self) -> None:
        self.serve(SERVE)
        owner = manager(self.gateway, "acme")
        for number in range(120):
            name = f"bucket-{number}"
            statements = resources([f"{name}/{'*x' * 10_000}"])
            owner.s3.create_bucket(Bucket=name)
            owner.s3.put_bucket_policy(Bucket=name, Policy=text_of([statements[0] | {"Principal": "*"}]))
        for number in range(120):
            owner.s3.list_objects_v2(Bucket=f"bucket-{number}")
        self.assertLess(peak_mib(self.gateway), BUDGET_MIB)

    def test_many_requests_load_one_large_user_once(self) -> None:
        self.serve(SERVE)
        user = BusyUser(self.gateway, manager(self.gateway, "acme"), distinct=110)
        user.set_policies(resources(["x/" + "*x" * 10_000]))
        url = user.s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": "file"})
        with ThreadPoolExecutor(100) as pool:
            self.assertEqual(set(pool.map(lambda _: Connection(url).send(), range(100))), {(200, 1)})
        self.assertLess(peak_mib(self.gateway), BUDGET_MIB)


class Denials(Provider):
    def test_a_tenants_own_denials_count(self) -> None:
        self.embedded()
        owner, other = manager(self.gateway, "acme"), manager(self.gateway, "other")
        alias = self.gateway.admin("bucket show data --tenant other")["alias"]
        owner.iam.create_user(UserName="idle")
        idle = Caller(self.gateway, owner.iam.create_access_key(UserName="idle")["AccessKey"])
        self.admin("tenant set acme --requests 1")
        requests = {
            "an object": lambda: idle.s3.get_object(Bucket="data", Key="file"),
            "a missing bucket": lambda: idle.s3.list_objects_v2(Bucket="missing"),
            "another tenant's bucket": lambda: idle.s3.list_objects_v2(Bucket=alias),
            "the list of buckets": idle.s3.list_buckets,
            "a new bucket": lambda: idle.s3.create_bucket(Bucket="second"),
            "IAM": idle.iam.list_users,
            "STS": lambda: idle.sts.assume_role(RoleArn="arn:aws:iam::acme:role/none", RoleSessionName="test"),
        }
        started, codes = time.monotonic(), Counter[str]()
        for request in requests.values():
            codes.update(code_of(request) for _ in range(15))
        self.assertEqual(set(codes), {"AccessDenied", "SlowDown", "Throttling"})
        self.assertLessEqual(codes["AccessDenied"], 2 + time.monotonic() - started)
        self.assertEqual(other.read(), "OK")

    def test_strangers_cannot_use_up_the_limit(self) -> None:
        self.embedded()
        owner, other = manager(self.gateway, "acme"), manager(self.gateway, "other")
        alias = self.gateway.admin("bucket show data --tenant acme")["alias"]
        forger = Caller(self.gateway, {"AccessKeyId": owner.id, "SecretAccessKey": "wrong"})
        fields = owner.s3.generate_presigned_post("data", "form")["fields"] | {"key": "not-signed", "file": "x"}
        parts = [f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields.items()]
        form, headers = "".join([*parts, "--b--\r\n"]).encode(), {"Content-Type": "multipart/form-data; boundary=b"}
        self.admin("tenant set acme --requests 1")
        for _ in range(10):
            self.assertEqual((forger.read(), other.read(bucket=alias)), ("SignatureDoesNotMatch", "AccessDenied"))
            self.assertEqual(Connection(f"{self.url}/{alias}/file").send()[0], 403)
            self.assertEqual(Connection(f"{self.url}/data", form, "POST", **headers).send()[0], 403)
        self.assertEqual([owner.read(), owner.read()], ["OK", "OK"])
