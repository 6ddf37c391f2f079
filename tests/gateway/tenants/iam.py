"""Clients of the IAM API, and policies for them."""

import json
from collections.abc import Callable
from functools import cached_property
from typing import Any

from botocore.exceptions import ClientError
from harness import Gateway, client

FULL_ACCESS = "arn:aws:iam::aws:policy/AmazonS3FullAccess"
READ_ONLY = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"


class Caller:
    """The clients of one key. It takes a key of `cairn admin`, of the IAM API or of STS."""

    def __init__(self, gateway: Gateway, key: dict[str, Any]) -> None:
        key = {name.lower(): value for name, value in key.items()}
        self.id, self.url = key["accesskeyid"], gateway.endpoint
        self.key = (self.id, key["secretaccesskey"], key.get("sessiontoken"))

    # Most callers use one service, and a client is expensive to create.
    s3 = cached_property(lambda self: self.client("s3"))
    iam = cached_property(lambda self: self.client("iam"))
    sts = cached_property(lambda self: self.client("sts"))

    def client(self, service: str, gateway: Gateway | None = None) -> Any:
        return client(gateway.endpoint if gateway else self.url, key=self.key, service=service, parameter_validation=False)

    def read(self, key: str = "file", bucket: str = "data") -> str:
        return outcome(self.s3.get_object, Bucket=bucket, Key=key)


def outcome(request: Callable[..., Any], **arguments: Any) -> str:
    try:
        response = request(**arguments)
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] < 500, error
        return error.response["Error"]["Code"]
    if "Body" in response:
        response["Body"].read()
    return "OK"


def policy(*statements: dict[str, Any]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def allow(action: Any, resource: str = "*", **elements: Any) -> dict[str, Any]:
    resource = resource if resource.startswith(("*", "arn:")) else f"arn:aws:s3:::{resource}"
    return {"Effect": "Allow", "Action": action, "Resource": resource, **elements}


def deny(action: Any, resource: str = "*", **elements: Any) -> dict[str, Any]:
    return allow(action, resource, Effect="Deny", **elements)


def manager(gateway: Gateway, tenant: str, options: str = "") -> Caller:
    """Creates a tenant with the object data/file."""
    gateway.admin(f"tenant create {tenant} {options}")
    caller = Caller(gateway, gateway.admin(f"key create --manage-users --tenant {tenant}"))
    caller.s3.create_bucket(Bucket="data")
    caller.s3.put_object(Bucket="data", Key="file", Body=b"x")
    return caller


def busy_user(iam: Any, name: str, bucket: str) -> dict[str, Any]:
    """Creates a user in five groups with ten policies, of which only the last allows reading. Returns its key."""
    iam.create_user(UserName=name)
    for number in range(10):
        group, own = (f"{name}-{number // 2}", bucket if number == 9 else f"other-{number}")
        if number % 2 == 0:
            iam.create_group(GroupName=group)
            iam.add_user_to_group(GroupName=group, UserName=name)
        statements = [allow(["s3:Get*", "s3:PutObject"], f"{own}/*"), allow("s3:ListBucket", own), deny("s3:*", f"{own}/hr/*")]
        arn = iam.create_policy(PolicyName=f"{name}-{number}", PolicyDocument=policy(*statements))["Policy"]["Arn"]
        iam.attach_group_policy(GroupName=group, PolicyArn=arn)
    return iam.create_access_key(UserName=name)["AccessKey"]
