"""Generated users, groups, policies and requests, on a running gateway (A1, A6). CAIRN_SEED selects other ones.

The model follows "Policy evaluation logic" in AWS's IAM User Guide, for a request within one account.
It shares no code with Cairn.
"""

import random
from collections import Counter
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any

from gateway.tenants.iam import FULL_ACCESS, Caller, allow, deny, manager, outcome, policy
from gateway.tenants.provider import Provider
from harness import LONG, SEED

USERS, GROUPS, POLICIES = (["ann", "bob", "cy"], ["g1", "g2", "g3"], ["p1", "p2", "p3", "p4"])
KEYS = ["file", "ann/a", "bob/a", "secret/a"]
ACTIONS = ["*", "s3:*", "s3:Get*", "s3:getobject", "s3:PutObject", "s3:*Object", "s3:List*", "s3:GetObjectTagging", "iam:*"]
RESOURCES = ["data", "data/*", "data/${aws:username}/*", "data/secret/*", "data/???/a", "d*", "*", "spare/*"]
CONDITIONS = [
    {"StringEquals": {"aws:username": ["ann", "cy"]}},
    {"StringNotLike": {"aws:PrincipalArn": "*:user/b*"}},
    {"StringEquals": {"aws:PrincipalTag/team": "red"}},
    {"StringNotEqualsIfExists": {"aws:PrincipalTag/team": "red"}},
    {"Null": {"aws:TokenIssueTime": "false"}},
]
REQUESTS = [("s3:ListBucket", None), *((action, key) for action in ["s3:GetObject", "s3:PutObject"] for key in KEYS)]
REQUESTS += [("s3:GetObjectTagging", "file")]


def statement(generator: random.Random, principal: Any = None) -> dict[str, Any]:
    """A bucket policy takes only S3's actions and its own bucket, and each action must fit a resource."""
    made = {"Effect": generator.choice(["Allow", "Allow", "Deny"])}
    actions = generator.sample(ACTIONS[:-1] if principal else ACTIONS, generator.randint(1, 2))
    paths = generator.sample(RESOURCES[1:-1] if principal else RESOURCES, generator.randint(1, 2))
    if principal:
        made["NotPrincipal" if made["Effect"] == "Deny" and principal != "*" and generator.random() < 0.2 else "Principal"] = (
            principal
        )
        paths.append("data")
    # A bucket policy is malformed if a statement excludes every action.
    may_negate = not (principal and {"*", "s3:*"} & set(actions))
    made["NotAction" if generator.random() < 0.15 and may_negate else "Action"] = actions
    made["NotResource" if generator.random() < 0.15 else "Resource"] = [f"arn:aws:s3:::{path}" for path in paths]
    return made | ({"Condition": generator.choice(CONDITIONS)} if generator.random() < 0.3 else {})


def applies(statement: dict[str, Any], action: str, resource: str, context: dict[str, str]) -> bool:
    def selects(element: str, value: str, spelled: Callable[[str], str] = str) -> bool:
        patterns = statement.get(element) or statement[f"Not{element}"]
        return any(fnmatchcase(value, spelled(pattern)) for pattern in patterns) == (element in statement)

    def holds(operator: str, key: str, expected: Any) -> bool:
        if operator == "Null" or key not in context:
            return (expected == "true") != (key in context) if operator == "Null" else "Not" in operator or "IfExists" in operator
        matches = any(fnmatchcase(context[key], one) for one in (expected if isinstance(expected, list) else [expected]))
        return matches != ("Not" in operator)

    conditions = [(operator, *pair) for operator, keys in statement.get("Condition", {}).items() for pair in keys.items()]
    return (
        selects("Action", action.lower(), str.lower)
        and selects("Resource", resource, lambda pattern: pattern.replace("${aws:username}", context["aws:username"]))
        and all(holds(*condition) for condition in conditions)
    )


def is_allowed(own: list[dict], of_bucket: list[dict], action: str, key: str | None, context: dict[str, str]) -> bool:
    def names_user(statement: dict[str, Any]) -> bool:
        if "NotPrincipal" in statement:
            return statement["NotPrincipal"]["AWS"] != context["aws:PrincipalArn"]
        named = statement["Principal"] if statement["Principal"] == "*" else statement["Principal"]["AWS"]
        # An Allow for the account only lets it delegate.
        return named in ("*", context["aws:PrincipalArn"]) or (named.endswith(":root") and statement["Effect"] == "Deny")

    resource = "arn:aws:s3:::data" + (f"/{key}" if key else "")
    effects = {each["Effect"] for each in [*own, *filter(names_user, of_bucket)] if applies(each, action, resource, context)}
    return effects == {"Allow"}


def send(caller: Caller, action: str, key: str | None) -> bool:
    name = {"s3:ListBucket": "list_objects_v2", "s3:GetObject": "get_object", "s3:PutObject": "put_object"}
    result = outcome(getattr(caller.s3, name.get(action, "get_object_tagging")), Bucket="data", **({"Key": key} if key else {}))
    assert result in ("OK", "AccessDenied", "InvalidAccessKeyId"), result
    return result == "OK"


class Properties(Provider):
    def setUp(self) -> None:
        super().setUp()
        self.embedded()
        self.acme, self.generator = manager(self.gateway, "acme"), random.Random(SEED)
        self.iam, self.callers, self.arns = self.acme.iam, {}, {}
        for key in KEYS:
            self.acme.s3.put_object(Bucket="data", Key=key, Body=b"x")
        for name in USERS:
            self.arns[name] = self.iam.create_user(UserName=name)["User"]["Arn"]
            self.callers[name] = Caller(self.gateway, self.iam.create_access_key(UserName=name)["AccessKey"])
        for name in GROUPS:
            self.iam.create_group(GroupName=name)
        for name in POLICIES:
            self.arns[name] = self.iam.create_policy(PolicyName=name, PolicyDocument=policy(allow("kms:*")))["Policy"]["Arn"]
        self.statements, self.links, self.tags = ({name: [] for name in [*USERS, *GROUPS, *POLICIES, "data"]}, set(), {})

    def change(self) -> None:
        """Makes one random change through the API, and in the model."""
        generator, iam = self.generator, self.iam
        name = generator.choice(list(self.statements))
        kind = "User" if name in USERS else "Group"
        holder, statements = ({f"{kind}Name": name}, [statement(generator) for _ in range(generator.randint(1, 2))])
        if name == "data":
            principals = ["*", *({"AWS": arn} for arn in [self.arns["ann"], self.arns["ann"].replace("user/ann", "root")])]
            statements = [statement(generator, generator.choice(principals)) for _ in statements]
            self.acme.s3.put_bucket_policy(Bucket="data", Policy=policy(*statements))
        elif name in POLICIES:
            named = {"PolicyArn": self.arns[name]}
            iam.create_policy_version(**named, PolicyDocument=policy(*statements), SetAsDefault=True)
            iam.delete_policy_version(**named, VersionId=iam.list_policy_versions(**named)["Versions"][-1]["VersionId"])
        elif generator.random() < 0.3:
            getattr(iam, f"put_{kind.lower()}_policy")(**holder, PolicyName="own", PolicyDocument=policy(*statements))
        elif kind == "User" and generator.random() < 0.2:
            self.tags[name] = generator.choice(["red", "blue"])
            iam.tag_user(**holder, Tags=[{"Key": "team", "Value": self.tags[name]}])
            return
        else:
            target = generator.choice(POLICIES + GROUPS * 2 * (kind == "User"))
            self.links ^= {(name, target)}
            if target in GROUPS:
                (iam.add_user_to_group if (name, target) in self.links else iam.remove_user_from_group)(
                    **holder, GroupName=target
                )
            else:
                verb = "attach" if (name, target) in self.links else "detach"
                getattr(iam, f"{verb}_{kind.lower()}_policy")(**holder, PolicyArn=self.arns[target])
            return
        self.statements[name] = statements

    def reachable(self, name: str) -> list[dict]:
        return self.statements[name] + [
            each for holder, target in self.links if holder == name for each in self.reachable(target)
        ]

    def test_decisions_agree_with_a_model_of_aws(self) -> None:
        results = Counter()
        for step in range(3000 if LONG else 150):
            self.change()
            for _ in range(6):
                name, (action, key) = (self.generator.choice(USERS), self.generator.choice(REQUESTS))
                context = {"aws:username": name, "aws:PrincipalArn": self.arns[name]}
                context |= {"aws:PrincipalTag/team": self.tags[name]} if name in self.tags else {}
                policies = self.reachable(name), self.statements["data"]
                expected = is_allowed(*policies, action, key, context)
                self.assertEqual(send(self.callers[name], action, key), expected, (SEED, step, name, action, key, policies))
                results[expected] += 1
        self.assertGreater(min(results[True], results[False]), results.total() / 10, results)

    def test_no_sequence_of_calls_increases_a_users_access(self) -> None:
        """The user may call every IAM action by its policies, and a bucket policy gives more to a key that was disabled."""
        generator, own = (self.generator, policy(allow("iam:*"), allow("s3:GetObject", "data/ann/*"), deny("s3:PutObject")))
        self.iam.put_user_policy(UserName="ann", PolicyName="own", PolicyDocument=own)
        self.iam.attach_user_policy(UserName="bob", PolicyArn=FULL_ACCESS)
        self.iam.attach_group_policy(GroupName="g1", PolicyArn=FULL_ACCESS)
        self.iam.attach_user_policy(UserName="ann", PolicyArn=self.arns["p1"])
        disabled = Caller(self.gateway, self.iam.create_access_key(UserName="ann")["AccessKey"])
        privileged = allow("s3:*", "data/*", Principal={"AWS": self.arns["ann"].replace("/ann", f"/{disabled.id}")})
        self.acme.s3.put_bucket_policy(Bucket="data", Policy=policy(privileged))
        self.iam.update_access_key(AccessKeyId=disabled.id, Status="Inactive")
        held, model, succeeded = ([self.callers["ann"], disabled], self.iam.meta.service_model, Counter())

        def access() -> set[tuple[str, str | None]]:
            return {request for caller in held for request in REQUESTS if send(caller, *request)}

        def arguments(action: str) -> dict[str, Any]:
            values = {"UserName": ["ann", "ann", "ANN", "bob"], "NewUserName": ["bob2"], "GroupName": GROUPS, "NewPath": ["/x/"]}
            values |= {"PolicyArn": [FULL_ACCESS, self.arns["p1"]], "PolicyName": ["own", "new"], "VersionId": ["v1"]}
            values |= {"PolicyDocument": [policy(allow("*"))], "SetAsDefault": [True], "Status": ["Active", "Active", "Inactive"]}
            values |= {"AccessKeyId": [disabled.id, held[-1].id, self.callers["bob"].id, self.acme.id]}
            members = getattr(model.operation_model(action).input_shape, "members", {})
            return {name: generator.choice(values[name]) for name in members if name in values and generator.random() < 0.9}

        before = access()
        self.assertEqual(before, {("s3:GetObject", "ann/a")})
        methods = {action: method for method, action in self.iam.meta.method_to_api_mapping.items()}
        on_keys = ["UpdateAccessKey"] * 40 + ["CreateAccessKey"] * 6
        # A deletion comes last, so that the disabled key is there to be enabled.
        actions = [action for action in sorted(methods) * (10 if LONG else 2) if action != "DeleteAccessKey"] + on_keys
        generator.shuffle(actions)
        for action in actions + ["DeleteAccessKey"] * 8:
            try:
                response = getattr(generator.choice([held[0], held[-1]]).iam, methods[action])(**arguments(action))
            except self.iam.exceptions.ClientError:
                continue
            succeeded[action] += 1
            if "AccessKey" in response:
                held.append(Caller(self.gateway, response["AccessKey"]))
            self.assertLessEqual(access(), before, (SEED, action))
        self.assertTrue(succeeded["CreateAccessKey"] and succeeded["UpdateAccessKey"], succeeded)
        self.assertEqual([action for action in succeeded if "AccessKey" not in action and action != "GetUser"], [])
        self.assertEqual([self.callers["bob"].read(), self.acme.read()], ["OK", "OK"])
