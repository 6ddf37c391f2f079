"""A bucket policy stands for users and not for names (A7), and `access explain` agrees with the request (A1).

CAIRN_SEED selects other random changes. The model binds each name to a user at the moment of the change, which Cairn does not.
"""

import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

import pytest
from gateway.tenants.iam import FULL_ACCESS, Caller, allow, deny, manager, outcome, policy
from gateway.tenants.provider import Provider
from harness import LONG, SEED, eventually

NAMES = ["ann", "bob", "cy", "dee"]
READ, WRITE, LIST = "s3:GetObject", "s3:PutObject", "s3:ListBucket"
# Each has its operation, its action and its key.
REQUESTS = [
    ("get_object", READ, "file"),
    ("get_object", READ, "missing"),
    ("put_object", WRITE, "new"),
    ("list_objects_v2", LIST, ""),
]
STATES = {"active": "resume acme", "read-only": "suspend acme --read-only", "suspended": "suspend acme"}


@dataclass(eq=False)
class User:
    name: str
    caller: Caller
    has_full_access: bool = False


@dataclass
class Statement:
    """`kind` is Allow, Deny, or Except for a Deny with NotPrincipal."""

    kind: str
    name: str
    action: str
    account: str
    user: User | None = field(compare=False)
    # The step at which the name was bound.
    step: int = field(compare=False)

    def document(self) -> dict[str, Any]:
        arn = f"arn:aws:iam::{self.account}:user/{self.name}"
        element = {"NotPrincipal" if self.kind == "Except" else "Principal": {"AWS": arn}}
        return (allow if self.kind == "Allow" else deny)(self.action, "data" if self.action == LIST else "data/*", **element)


class Model:
    def __init__(self) -> None:
        self.users: dict[str, User] = {}
        self.statements: list[Statement] = []
        self.denied: dict[str, set[User]] = {}
        self.state = "active"

    def give_name(self, user: User, name: str) -> None:
        self.users = {own: other for own, other in self.users.items() if other is not user} | {name: user}
        user.name = name
        self.denied.get(name, set()).add(user)
        for statement in self.statements:
            if statement.name == name and statement.user is None:
                statement.user = user

    def set_policy(self, statements: list[Statement]) -> None:
        removed = [old for old in self.statements if old not in statements and old.kind != "Deny"]
        for new in statements:
            origins = [old for old in self.statements if old == new] or [old for old in removed if old.name == new.name]
            origin = min(origins, key=lambda old: old.step, default=new)
            new.user, new.step = origin.user, origin.step
        self.statements = statements
        self.denied = {each.name: self.denied.get(each.name, set()) for each in statements if each.kind == "Deny"}
        for name in self.denied.keys() & self.users.keys():
            self.denied[name].add(self.users[name])

    def effects(self, user: User, action: str) -> set[str]:
        found = {"Allow"} if user.has_full_access else set()
        for statement in (each for each in self.statements if each.action == action):
            if statement.kind == "Allow":
                found |= {"Allow"} if statement.user is user else set()
            elif user in self.denied[statement.name] if statement.kind == "Deny" else statement.user is not user:
                found.add("Deny")
        return found

    def expected(self, user: User, action: str, key: str) -> tuple[bool, str]:
        """Whether the action is allowed, and the request's outcome."""
        effects = self.effects(user, action)
        is_allowed, may_list = effects == {"Allow"}, self.effects(user, LIST) == {"Allow"}
        if "Deny" in effects or not (is_allowed or (action == READ and may_list)):
            return False, "AccessDenied"
        if self.state == "suspended":
            return False, "AllAccessDisabled"
        if self.state == "read-only" and action == WRITE:
            return False, "AccountProblem"
        if key == "missing" and may_list:
            return is_allowed, "NoSuchKey"
        return (True, "OK") if is_allowed and key != "missing" else (False, "AccessDenied")


class Principals(Provider):
    def start(self) -> None:
        self.acme = manager(self.gateway, "acme")
        self.account = self.acme.sts.get_caller_identity()["Account"]

    def user(self, name: str, *statements: dict[str, Any]) -> Caller:
        self.acme.iam.create_user(UserName=name)
        if statements:
            self.acme.iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=policy(*statements))
        return Caller(self.gateway, self.acme.iam.create_access_key(UserName=name)["AccessKey"])

    def delete_user(self, name: str) -> None:
        self.admin(f"user delete {name} --with-keys --tenant acme")

    def set_policy(self, *statements: dict[str, Any]) -> None:
        self.acme.s3.put_bucket_policy(Bucket="data", Policy=policy(*statements))

    def naming(self, effect: str, resource: str, account: str | None = None) -> dict[str, Any]:
        return allow(READ, "data/*", Effect=effect, Principal={"AWS": f"arn:aws:iam::{account or self.account}:{resource}"})

    def warnings(self) -> list[str]:
        return self.gateway.admin("bucket show data --tenant acme").get("warnings", [])

    def change(self, model: Model, generator: random.Random, step: int) -> None:
        """Makes one random change, also in the model. A store administrator changes users while the tenant cannot."""
        name, choice = generator.choice(NAMES), generator.random()
        user, free = model.users.get(name), [other for other in NAMES if other not in model.users]
        if choice < (0.06 if model.state == "active" else 0.4):
            model.state = generator.choice([state for state in STATES if state != model.state])
            self.admin(f"tenant {STATES[model.state]}")
        elif choice < 0.25:
            names = generator.choices(NAMES, k=generator.randint(2, 5))
            kinds = generator.choices(["Allow", "Deny", "Except"], [6, 3, 1], k=len(names))
            actions = generator.choices([READ, WRITE, LIST], [2, 1, 1], k=len(names))
            accounts = generator.choices([self.account, "root", "acme"], k=len(names))
            parts = zip(kinds, names, actions, accounts, strict=True)
            statements = [Statement(*each, model.users.get(each[1]), step) for each in parts]
            statements += generator.sample(model.statements, min(2, len(model.statements)))
            text = policy(*(each.document() for each in statements))
            self.acme.s3.put_bucket_policy(Bucket="data", Policy=text)
            self.assertEqual(self.acme.s3.get_bucket_policy(Bucket="data")["Policy"], text)
            model.set_policy(statements)
        elif user is None:
            self.admin(f"user create {name} --tenant acme")
            key = self.gateway.admin(f"key create --user {name} --tenant acme")
            model.give_name(User(name, Caller(self.gateway, key)), name)
        elif choice < 0.65 and free:
            model.give_name(user, generator.choice(free))
            self.admin(f"user set {name} --name {user.name} --tenant acme")
        elif choice < 0.85:
            user.has_full_access ^= True
            self.admin(f"user set {name} --{'attach' if user.has_full_access else 'detach'} {FULL_ACCESS} --tenant acme")
        else:
            self.delete_user(name)
            del model.users[name]

    def test_random_changes_free_no_user_and_explanations_agree(self) -> None:
        self.embedded()
        self.start()
        model, generator, seen = Model(), random.Random(SEED), Counter()
        for step in range(2000 if LONG else 50):
            self.change(model, generator, step)
            requests = [(user, *request) for user in model.users.values() for request in REQUESTS]
            explained = generator.sample(requests, min(2, len(requests)))
            for user, operation, action, key in requests:
                is_allowed, expected = model.expected(user, action, key)
                context = (SEED, step, user.name, action, key, model.state, model.statements)
                found = outcome(getattr(user.caller.s3, operation), Bucket="data", **({"Key": key} if key else {}))
                self.assertEqual(found, expected, context)
                seen[found] += 1
                if (user, operation, action, key) in explained:
                    who = generator.choice([f"--user {user.name} --tenant acme", f"--access-key-id {user.caller.id}"])
                    answer = self.gateway.admin(f"access explain data/{key} --action {action} {who}")
                    self.assertEqual((answer["allowed"], answer.get("error", "OK")), (is_allowed, found), (context, answer))
        self.assertGreater(min(seen["OK"], seen["AccessDenied"]), seen.total() / 20, seen)

    def test_embedded(self) -> None:
        self.embedded()
        self.start()
        names = [self.names, self.edits, self.conditions, self.accounts, self.tenant_name]
        for check in [*names, self.mistakes, self.explanations, self.sessions, self.idle_statements]:
            with self.subTest(check.__name__):
                check()

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.start()
        self.names()
        # The gateway that binds a policy has not seen the changes that precede it.
        other = self.acme.client("s3", self.opened(self.clustered_gateway("second")))
        text = policy(self.naming("Allow", "user/sam"))
        other.put_bucket_policy(Bucket="data", Policy=text)
        self.delete_user("sam")
        sam = self.user("sam")
        added = self.naming("Allow", "user/sam") | {"Sid": "Third"}
        other.put_bucket_policy(Bucket="data", Policy=policy(self.naming("Allow", "user/sam"), added))
        eventually("the third user of that name can read", lambda: sam.read() == "OK")

    def names(self) -> None:
        statements = [self.naming("Deny", "user/temp"), self.naming("Allow", "user/sam")]
        temp = self.user("temp", allow("s3:*"))
        self.set_policy(*statements)
        self.assertEqual(self.user("sam").read(), "OK")
        self.acme.iam.update_user(UserName="temp", NewUserName="staff")
        self.delete_user("sam")
        sam, namesake = self.user("sam"), self.user("TEMP", allow("s3:*"))
        self.assertEqual([caller.read() for caller in [temp, namesake, sam]], ["AccessDenied"] * 3)
        self.assertRegex(" ".join(self.warnings()), "user/temp.* renamed to staff.*user/sam.* an earlier user")
        self.set_policy(*statements)
        self.assertEqual([temp.read(), sam.read()], ["AccessDenied"] * 2)
        self.acme.s3.delete_bucket_policy(Bucket="data")
        self.set_policy(*statements)
        self.assertEqual((temp.read(), sam.read(), self.warnings()), ("OK", "OK", []))

    def edits(self) -> None:
        """Only a statement that is added names the current user."""
        self.user("kim")
        self.acme.s3.put_object(Bucket="data", Key="kim")
        old = self.naming("Allow", "user/kim")
        self.set_policy(old)
        self.delete_user("kim")
        kim, lee = self.user("kim"), self.user("lee")
        edited = old | {"Action": "s3:Get*", "Principal": {"AWS": [old["Principal"]["AWS"], "arn:aws:iam::root:user/lee"]}}
        (self.directory / "edited.json").write_text(policy(deny(WRITE, "data/*", Principal="*"), edited))
        self.assertIn("add beside this one", self.admin("bucket set data --policy edited.json --tenant acme"))
        self.assertEqual([kim.read(), lee.read()], ["AccessDenied", "OK"])
        added = old | {"Resource": "arn:aws:s3:::data/kim"}
        for statements in [[edited, added], [added | {"Sid": "Kim"}, edited], [added | {"Sid": "Kim", "Action": "s3:Get*"}]]:
            self.set_policy(*statements)
            self.assertEqual([kim.read(), kim.read("kim")], ["AccessDenied", "OK"], statements)

    def conditions(self) -> None:
        """A user's name in a condition neither admits a namesake, nor exempts it from a Deny."""
        everyone = allow(READ, "data/*", Principal="*")
        for key, value in [("aws:username", "pat"), ("aws:PrincipalArn", f"arn:aws:iam::{self.account}:user/pat")]:
            only = everyone | {"Condition": {"StringEquals": {key: value}}}
            all_but = everyone | {"Effect": "Deny", "Condition": {"StringNotEquals": {key: value}}}
            for statements in [[only], [everyone, all_but]]:
                self.acme.s3.delete_bucket_policy(Bucket="data")
                self.set_policy(*statements)
                self.assertEqual(self.user("pat").read(), "OK")
                self.delete_user("pat")
                namesake = self.user("pat")
                self.set_policy(*(each | {"Action": "s3:Get*"} for each in statements))
                self.assertEqual(namesake.read(), "AccessDenied", statements)
                self.assertIn("earlier user", self.warnings()[0])
                self.delete_user("pat")

    def accounts(self) -> None:
        first = self.gateway.admin("account create partner --tenant acme")
        old = self.naming("Allow", "root", "partner")
        self.set_policy(old)
        self.admin(f"account delete {first['id']}")
        self.admin("account create partner --tenant acme")
        namesake = Caller(self.gateway, self.gateway.admin("key create --own-buckets --account partner --tenant acme"))
        self.assertEqual(namesake.read(), "AccessDenied")
        self.set_policy(old | {"Action": "s3:Get*"})
        self.assertEqual(namesake.read(), "AccessDenied")
        self.assertIn("earlier account", self.warnings()[0])
        self.set_policy(old | {"Action": "s3:Get*"}, old)
        self.assertEqual(namesake.read(), "OK")

    def tenant_name(self) -> None:
        eve = self.user("eve", allow("s3:*"))
        self.admin("account create guest --tenant acme")
        guest = Caller(self.gateway, self.gateway.admin("key create --own-buckets --account guest --tenant acme"))
        self.set_policy(self.naming("Deny", "user/eve", "acme"), self.naming("Allow", "root", "acme"))
        self.assertEqual([eve.read(), guest.read(), self.warnings()], ["AccessDenied", "OK", []])
        # An account with the tenant's name keeps that spelling for itself, even after its deletion.
        namesake = self.gateway.admin("account create acme --tenant acme")
        self.set_policy(self.naming("Allow", "root", "acme"))
        self.assertEqual(guest.read(), "AccessDenied")
        self.admin(f"account delete {namesake['id']}")
        self.set_policy(self.naming("Allow", "root", "acme"))
        self.assertEqual((guest.read(), len(self.warnings())), ("AccessDenied", 1))

    def mistakes(self) -> None:
        foreign = self.gateway.root_key[0]
        wrong = [self.naming("Deny", resource) for resource in ["user/evee", "role/none", f"user/{foreign}"]]
        wrong += [self.naming("Deny", resource, "default") for resource in ["root", "user/eve"]]
        wrong += [deny(READ, "data/*", Principal={"Service": "s3.amazonaws.com"})]
        self.set_policy(*wrong, *(self.naming("Allow", resource) for resource in ["root", "user/eve", f"user/{self.acme.id}"]))
        warnings = self.warnings()
        self.assertEqual(["matches no client" in warning for warning in warnings], [True] * len(wrong), warnings)
        for command in ["bucket show data", "access explain data/file"]:
            self.assertIn("user/evee", self.admin(f"{command} --tenant acme"))
        self.acme.s3.delete_bucket_policy(Bucket="data")

    def explained(self, caller: Caller, question: str, operation: str, **arguments: Any) -> str:
        """Returns the first two lines of the explanation, after comparing it with the request."""
        command = f"access explain {question} --access-key-id {caller.id}"
        error, text = self.gateway.admin(command).get("error", "OK"), self.admin(command)
        self.assertEqual(error, outcome(getattr(caller.s3, operation), **arguments), text)
        return " ".join(text.splitlines()[:2])

    def explanations(self) -> None:
        s3, file = self.acme.s3, {"Bucket": "data", "Key": "file"}
        lister, writer = self.user("lister", allow(LIST, "data")), self.user("writer", allow(WRITE, "data/*"))
        keeper = Caller(self.gateway, self.gateway.admin("key create --bucket data --no-delete --tenant acme"))
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        held = {"Bucket": "locked", "Key": "held"}
        held["VersionId"] = s3.put_object(**held, ObjectLockLegalHoldStatus="ON")["VersionId"]
        put, deletion = "data/file --action PutObject", f"locked/held --action DeleteObject --version-id {held['VersionId']}"
        s3.create_bucket(Bucket="blocked", ObjectOwnership="ObjectWriter")
        s3.put_public_access_block(Bucket="blocked", PublicAccessBlockConfiguration={"BlockPublicAcls": True})
        publication = "blocked --action PutBucketAcl --header x-amz-acl:public-read"
        copy = f"{put} --header x-amz-copy-source:locked/held"
        for caller, question, operation, arguments, expected in [
            (lister, "data/none", "get_object", file | {"Key": "none"}, "^Denied.* no policy"),
            (self.acme, "data/none", "get_object", file | {"Key": "none"}, "^Allowed"),
            (self.acme, "none/file", "get_object", file | {"Bucket": "none"}, "^Allowed"),
            (writer, put, "put_object", file, "^Allowed"),
            (writer, f"{put} --tag a=b", "put_object", file | {"Tagging": "a=b"}, "^Denied.* also needs s3:PutObjectTagging"),
            (writer, copy, "copy_object", file | {"CopySource": "locked/held"}, "^Denied.* also needs s3:GetObject"),
            (keeper, put, "put_object", file, "^Denied.* may not overwrite"),
            (self.acme, deletion, "delete_object", held, "^Denied.* object lock"),
            (self.acme, publication, "put_bucket_acl", {"Bucket": "blocked", "ACL": "public-read"}, "^Denied.* BlockPublicAcls"),
            (writer, "fresh --action CreateBucket", "create_bucket", {"Bucket": "fresh"}, "^Denied"),
        ]:
            self.assertRegex(self.explained(caller, question, operation, **arguments), expected)
        self.admin("tenant suspend acme")
        for question, operation, arguments in [
            ("data/file", "get_object", file),
            ("--action ListAllMyBuckets", "list_buckets", {}),
            ("fresh --action CreateBucket", "create_bucket", {"Bucket": "fresh"}),
        ]:
            self.assertRegex(self.explained(self.acme, question, operation, **arguments), "^Denied.* suspended")
        self.assertIn("suspended", self.admin("access explain data/file --user writer --tenant acme"))
        self.admin("tenant resume acme")

    def sessions(self) -> None:
        """The credentials of GetSessionToken are their user, unlike those of AssumeRole."""
        home = self.user("home", allow(WRITE, "data/${aws:userid}/*"))
        identity = home.sts.get_caller_identity()
        session = Caller(self.gateway, home.sts.get_session_token()["Credentials"])
        self.assertEqual(outcome(session.s3.put_object, Bucket="data", Key=f"{identity['UserId']}/a"), "OK")
        own = session.sts.get_caller_identity()
        self.assertEqual((own["UserId"], own["Arn"]), (identity["UserId"], identity["Arn"]))

    def idle_statements(self) -> None:
        statements = [allow([READ, "s3:GetDataAccess", "s3:*MultiRegionAccessPointRoutes"]), allow(READ, "data")]
        (self.directory / "idle.json").write_text(policy(*statements))
        for command in ["policy create idle idle.json", "user set home --inline idle=idle.json"]:
            text = self.admin(f"{command} --tenant acme")
            self.assertEqual((text.count("Warning"), "Statement 2 allows nothing" in text), (1, True), text)
