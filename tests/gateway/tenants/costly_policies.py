"""The costliest policies that the limits permit, a user who has the most of them, and requests that make them work hardest."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from gateway.tenants.iam import Caller, allow, deny
from harness import Gateway

BUDGET_MIB = 256
SERVE = f"cairn serve --data new --memory {BUDGET_MIB}MiB"
POLICY_BYTES, GROUPS, ATTACHED = 20 << 10, 10, 20
KEY = "a" * 1023 + "b"
LONG_TAG = "\N{GREEK CAPITAL LETTER SIGMA}" * 120
TAGGING = urlencode({f"{LONG_TAG}{number}": "1" for number in range(10)})
HEADERS = {"User-Agent": "x", "Referer": "a" * 7999 + "b", "x-amz-tagging": TAGGING}

Statements = list[dict[str, Any]]


def text_of(statements: Statements, name: str = "") -> str:
    """Policies with different names share no memory in the gateway."""
    document = {"Version": "2012-10-17", "Id": name, "Statement": statements}
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False)


def largest(shape: Callable[[int], Statements], **elements: Any) -> Statements:
    """The statements with the highest count that fits in a policy, with room for a name."""

    def of(count: int) -> Statements:
        return [statement | elements for statement in shape(count)]

    count = 0
    for bit in reversed(range(14)):
        if len(text_of(of(count | 1 << bit)).encode()) <= POLICY_BYTES - 32:
            count |= 1 << bit
    return of(count)


def unless(operator: str, values: dict[str, Any]) -> Statements:
    return [deny("s3:*", Condition={operator: values})]


def resources(names: list[str]) -> Statements:
    return [deny("s3:*", Resource=[f"arn:aws:s3:::{name}" for name in names])]


# None of them matches, so a decision reads all of each.
SHAPES: dict[str, Callable[[int], Statements]] = {
    "letter case": lambda n: unless(
        "ForAnyValue:StringEqualsIgnoreCase", {"s3:RequestObjectTagKeys": [f"{LONG_TAG}x{i}" for i in range(n)]}
    ),
    "letter case in statements": lambda n: unless("ForAnyValue:StringEqualsIgnoreCase", {"s3:RequestObjectTagKeys": "x"}) * n,
    "variables": lambda n: unless("StringEqualsIgnoreCase", {"aws:UserAgent": ["${aws:username}${aws:Referer}"] * min(n, 128)}),
    "accounts in variables": lambda n: unless("StringLike", {"aws:UserAgent": ["${aws:PrincipalArn}"] * min(n, 256)}),
    "searches in a header": lambda n: unless("StringLike", {"aws:Referer": ["*ba*"] * n}),
    "searches in tags": lambda n: unless("ForAnyValue:StringLike", {"s3:RequestObjectTagKeys": ["*x*"] * n}),
    "prefixes of tags": lambda n: unless("ForAnyValue:StringLike", {"s3:RequestObjectTagKeys": ["x*"] * n}),
    "searches in the key": lambda n: resources([f"data/*a*a*a*{i}*" for i in range(n)]),
    "prefixes of the key": lambda n: resources([f"data/{i}*" for i in range(n)]),
    "statements": lambda n: resources(["x"]) * n,
    "conditions": lambda n: unless("Null", {f"s3:RequestObjectTag/{i}": True for i in range(n)} | {"s3:x-amz-acl": False}),
    "ARNs": lambda n: unless("ArnEquals", {"aws:PrincipalArn": "x"}) * n,
    "times": lambda n: unless("StringEquals", {"aws:CurrentTime": "x"}) * n,
    "numbers": lambda n: unless("NumericLessThan", {"aws:EpochTime": [1] * n}),
    "addresses": lambda n: unless("IpAddress", {"aws:SourceIp": ["::2"] * n}),
    "actions": lambda n: [deny(["s3:*a*n*o*"] * n, "x")],
}


class BusyUser(Caller):
    """A user who may do anything in the bucket `data`, and has as many attached policies as the limits permit."""

    def __init__(self, gateway: Gateway, manager: Caller, distinct: int = ATTACHED) -> None:
        self.manager = iam = manager.iam
        harmless = text_of(resources(["x"]))
        self.arns = [iam.create_policy(PolicyName=f"p{n}", PolicyDocument=harmless)["Policy"]["Arn"] for n in range(distinct)]
        iam.create_user(UserName="busy")
        iam.put_user_policy(UserName="busy", PolicyName="own", PolicyDocument=text_of([allow("s3:*", "data/*")]))
        for number in range((GROUPS + 1) * ATTACHED):
            group, arn = f"g{number // ATTACHED}", self.arns[number % distinct]
            if number < ATTACHED:
                iam.attach_user_policy(UserName="busy", PolicyArn=arn)
                continue
            if number % ATTACHED == 0:
                iam.create_group(GroupName=group)
                iam.add_user_to_group(GroupName=group, UserName="busy")
            iam.attach_group_policy(GroupName=group, PolicyArn=arn)
        super().__init__(gateway, iam.create_access_key(UserName="busy")["AccessKey"])

    def set_policies(self, statements: Statements) -> None:
        """Makes them the only version of each policy."""
        for number, arn in enumerate(self.arns):
            document = text_of(statements, str(number))
            created = self.manager.create_policy_version(PolicyArn=arn, PolicyDocument=document, SetAsDefault=True)
            self.manager.delete_policy_version(PolicyArn=arn, VersionId=f"v{int(created['PolicyVersion']['VersionId'][1:]) - 1}")


def peak_mib(gateway: Gateway) -> int:
    (kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{gateway.process.pid}/status").read_text())
    return int(kib) >> 10
