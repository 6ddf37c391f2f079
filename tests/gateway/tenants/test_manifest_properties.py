"""Mixes random manifests, changes by hand, restarts and exports. The oracle is what S3 requests can do (ADR 109).

- After `apply`, all access is declared, or named in its output.
- A restart with the same manifest changes no client's access.
- A restart with another manifest adds no access and no expiry, and leaves none that the manifest has ended (K7).
- No restart revives a key, whatever the variables of the root key say, and none ends a root key that was not replaced (K6).
- A bucket that is built from an export permits nothing that its source denies.

`CAIRN_SEEDS` sets the number of histories, and `CAIRN_SEED` replays one.
"""

import functools
import json
import math
import os
import random
import re
from collections import Counter
from collections.abc import Callable
from email.utils import parsedate_to_datetime
from typing import Any

from botocore import UNSIGNED
from botocore.exceptions import ClientError
from harness import LONG, SEED, Gateway, Machine, client, eventually

SEEDS = int(os.environ.get("CAIRN_SEEDS", 20 if LONG and "CAIRN_SEED" not in os.environ else 1))
ROUNDS = 16
BUCKET = "photos"
PREFIXES = ["a/", "b/"]
# An object whose own ACL may be public.
SHARED = "shared/"
USERS = ["", "-app", "-web"]
ACTIONS = {"get": "s3:GetObject", "put": "s3:PutObject", "delete": "s3:DeleteObject", "list": "s3:ListBucket"}

# An access key with its secret. It is empty for an anonymous client.
Key = tuple[str, ...]
# An operation and a prefix.
Request = tuple[str, str]


@functools.cache
def s3_of(url: str, key: Key) -> Any:
    return client(url, key=key) if key else client(url, signature_version=UNSIGNED)


def attempt(request: Callable[[], Any]) -> str | None:
    """The error code of a refused request."""
    try:
        request()
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] in (400, 403), error
        return error.response["Error"]["Code"]
    return None


def permitted(gateway: Gateway, bucket: str, key: Key) -> set[Request]:
    s3 = s3_of(gateway.endpoint, key)
    operations: dict[str, Callable[[str], Any]] = {
        "get": lambda prefix: s3.get_object(Bucket=bucket, Key=f"{prefix}object")["Body"].read(),
        "list": lambda prefix: s3.list_objects_v2(Bucket=bucket, Prefix=prefix),
        "share": lambda prefix: s3.put_object(Bucket=bucket, Key=f"{prefix}new", ACL="public-read"),
        "put": lambda prefix: s3.put_object(Bucket=bucket, Key=f"{prefix}new"),
        "delete": lambda prefix: s3.delete_object(Bucket=bucket, Key=f"{prefix}new"),
    }
    allowed = set()
    for name, prefix in [("get", SHARED), *((name, prefix) for prefix in PREFIXES for name in operations)]:
        refusal = attempt(functools.partial(operations[name], prefix))
        if refusal == "InvalidAccessKeyId":
            break
        if refusal is None:
            allowed.add((name, prefix))
    return allowed


def fill(gateway: Gateway, bucket: str) -> None:
    for prefix in [*PREFIXES, SHARED]:
        gateway.s3.put_object(Bucket=bucket, Key=f"{prefix}object")


def days_until_expiry(gateway: Gateway) -> dict[str, float]:
    days = dict.fromkeys(PREFIXES, math.inf)
    for prefix in PREFIXES:
        head = gateway.s3.head_object(Bucket=BUCKET, Key=f"{prefix}object")
        if date := re.search(r'expiry-date="(.*?)"', head.get("Expiration", "")):
            days[prefix] = (parsedate_to_datetime(date[1]) - head["LastModified"]).days
    return days


def settles(violations: Callable[[], Any]) -> None:
    """A change of a tenant's settings takes up to a second (R3)."""
    try:
        eventually("the property holds", lambda: not violations(), seconds=10)
    except AssertionError:
        raise AssertionError(violations()) from None


class History:
    """The bucket of one store, with every key that it ever had."""

    def __init__(self, machine: Machine, seed: int, copy: Gateway) -> None:
        self.machine, self.seed, self.copy, self.random = machine, seed, copy, random.Random(seed)
        self.gateway = Gateway(machine, f"source-{seed}", f"cairn serve --data source-{seed}")
        self.spec: dict[str, Any] = {}
        self.keys: list[Key] = [()]
        # The keys to which public access applies, as it does to an anonymous client.
        self.ungranted: list[Key] = [()]
        self.published: set[str] = set()
        # The user of each key that a manifest has issued.
        self.issued: dict[Key, str] = {}
        # The keys that an administrator has deleted or disabled, and the root keys that a start has replaced.
        self.deleted: set[Key] = set()
        self.disabled: set[Key] = set()
        self.replaced: list[Key] = []
        # The root key that a start has configured last, and the one that works.
        self.configured = self.root = self.gateway.root_key
        # They are taken from the end. The first one replaces a key, so that a later start can name it again.
        self.root_changes = [*self.random.sample(["same", "missing", "replaced", "deleted", "new"], 5), "new"]
        self.checks: Counter[str] = Counter()
        self.changes: list[Callable[[], Any]] = []
        self.admin("account create other")
        self.apply()
        fill(self.gateway, BUCKET)
        # It shows when a block of the tenant or the service has ended.
        self.admin("bucket create witness")
        self.admin("bucket publish witness --all")
        fill(self.gateway, "witness")

    def admin(self, command: str) -> Any:
        """A command may fail, for example under Block Public Access."""
        print(command)
        result = self.gateway.run(f"--json {command}")
        assert result.returncode in (0, 1, 3), result.stderr
        return json.loads(result.stdout or "null")

    def held(self, gateway: Gateway, bucket: str) -> dict[str, Key]:
        """The key in the files of each user."""
        files = {
            user: self.machine.directory / f"{gateway.name}/credentials/default/{bucket}{user}-credentials" for user in USERS
        }
        names = ["accessKeyID", "accessSecretKey"]
        return {user: tuple((path / name).read_text() for name in names) for user, path in files.items() if path.exists()}

    def some(self, choices: list[str]) -> list[str]:
        return [choice for choice in choices if self.random.random() < 0.5]

    def edit(self) -> None:
        choice = self.random.choice
        permissions = [{}, {"readonly": True}, {"prefix": "a/"}, {"readonly": True, "prefix": "b/"}]
        fields = {
            "users": {name[1:]: choice(permissions) for name in self.some(USERS[1:])},
            "public": {"prefixes": choice([[], [""], ["a/"], PREFIXES])},
            "objectOwnership": choice(["ObjectWriter", "ObjectWriter", "BucketOwnerEnforced"]),
            "lifecycle": [{"prefix": prefix, "expireDays": choice([30, 60])} for prefix in self.some(["", "a/"])],
        }
        self.spec = {name: value for name, value in fields.items() if self.random.random() < 0.6}
        if self.spec.get("users") and self.random.random() < 0.3:
            self.spec["defaultUser"] = False

    def save(self) -> None:
        resource = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": {"name": BUCKET}, "spec": self.spec}
        (self.machine.directory / "bucket.yaml").write_text(json.dumps(resource))
        print(self.spec)

    def collect_keys(self) -> None:
        self.issued |= {key: user for user, key in self.held(self.gateway, BUCKET).items()}
        self.keys += [key for key in self.issued if key not in self.keys]

    def apply(self) -> dict[str, Any]:
        self.save()
        (outcome,) = self.admin("apply -f bucket.yaml --apply")["buckets"]
        self.collect_keys()
        return outcome

    def change_key(self, verb: str, key: Key) -> None:
        self.admin(f"key {verb} {key[0]}")
        if verb == "enable":
            self.disabled.discard(key)
        else:
            (self.deleted if verb == "delete" else self.disabled).add(key)

    def create_key(self, options: str) -> None:
        made = self.admin(f"key create {options}")
        self.keys.append((made["accessKeyId"], made["secretAccessKey"]))
        if "--user" in options or "--own-buckets" in options:
            self.ungranted.append(self.keys[-1])

    def statement(self, effect: str) -> dict[str, Any]:
        action, prefix = self.random.choice(list(ACTIONS.values())), self.random.choice(["", *PREFIXES])
        resource = BUCKET if action == ACTIONS["list"] else f"{BUCKET}/{prefix}*"
        return {"Effect": effect, "Action": action, "Resource": f"arn:aws:s3:::{resource}"}

    def set_policy(self, *effects: str) -> None:
        policy = json.dumps({"Statement": [self.statement(effect) | {"Principal": "*"} for effect in effects]})
        print(policy, attempt(lambda: self.gateway.s3.put_bucket_policy(Bucket=BUCKET, Policy=policy)))

    def create_user(self) -> None:
        name = f"user-{len(self.keys)}"
        (self.machine.directory / "policy.json").write_text(json.dumps({"Statement": [self.statement("Allow")]}))
        self.admin(f"policy create {name} policy.json")
        self.admin(f"group create {name} --attach {name}")
        self.admin(f"user create {name}")
        self.admin(f"user set {name} {self.random.choice([f'--attach {name}', f'--group {name}', '--inline own=policy.json'])}")
        self.create_key(f"--user {name}")

    def publish(self) -> None:
        prefix = self.random.choice(PREFIXES)
        self.published.add(prefix)
        self.admin(f"bucket publish {BUCKET} --prefix {prefix}")

    def set_acls(self) -> None:
        s3, acl = self.gateway.s3, self.random.choice(["public-read", "public-read-write", "authenticated-read"])
        s3.put_bucket_ownership_controls(Bucket=BUCKET, OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
        print(acl, attempt(lambda: s3.put_bucket_acl(Bucket=BUCKET, ACL=acl)))
        attempt(lambda: s3.put_object_acl(Bucket=BUCKET, Key=f"{SHARED}object", ACL="public-read"))

    def change_by_hand(self) -> None:
        """Draws without replacement, so that a short history has every kind of change."""
        choice = self.random.choice
        if not self.changes:
            self.changes = [
                self.publish,
                self.publish,
                self.set_acls,
                self.create_user,
                lambda: self.admin(f"bucket unpublish {BUCKET} --prefix {choice(PREFIXES)}"),
                lambda: self.set_policy("Allow", choice(["Allow", "Deny"])),
                lambda: self.set_policy("Deny"),
                lambda: self.gateway.s3.delete_bucket_policy(Bucket=BUCKET),
                lambda: self.create_key(choice([f"--bucket {BUCKET} --prefix a/", "--whole-tenant --read-only", "--root"])),
                lambda: self.create_key(f"--own-buckets --account {choice(['root', 'other'])}"),
                lambda: self.change_key("disable", choice(list(self.held(self.gateway, BUCKET).values()))),
                lambda: self.change_key(choice(["enable", "delete"]), choice(self.keys[1:])),
                self.check_export_under_a_block,
            ]
            self.random.shuffle(self.changes)
        self.changes.pop()()

    def is_declared(self, key: Key, request: Request) -> bool:
        operation, prefix = request
        if key in self.ungranted:
            return operation == "get" and any(map(prefix.startswith, self.spec.get("public", {}).get("prefixes", [])))
        users = {f"-{name}": user for name, user in self.spec.get("users", {}).items()}
        users |= {"": {}} if self.spec.get("defaultUser", True) else {}
        held = self.held(self.gateway, BUCKET)
        return any(
            prefix.startswith(user.get("prefix", "")) and (operation in ("get", "list") or not user.get("readonly"))
            for name, user in users.items()
            if held.get(name) == key
        )

    def is_named(self, key: Key, request: Request, outcome: dict[str, Any]) -> bool:
        operation, prefix = request

        def has(*words: str) -> bool:
            return any(all(word in line for word in words) for line in outcome["undeclared"])

        if key and has(key[0]):
            return True
        if key not in self.ungranted:
            return False
        if operation == "get":
            by_setting = has("public:", f'"{prefix}"')
            by_setting |= prefix == SHARED and (has("ACL of any object") or any("ACLs" in note for note in outcome["notes"]))
        else:
            by_setting = has("ACL gives READ" if operation == "list" else "ACL gives WRITE")
        resources = [f'{BUCKET}"', f"{BUCKET}/*", f"{BUCKET}/{prefix}*"]
        return by_setting or any(has("bucket policy", ACTIONS.get(operation, "s3:PutObjectAcl"), one) for one in resources)

    def check_apply(self) -> None:
        outcome = self.apply()
        assert outcome["errors"] == []
        if "public" in self.spec:
            self.published.clear()
        assert self.public_prefixes() <= self.published | set(self.spec.get("public", {}).get("prefixes", []))

        def violations() -> list[Any]:
            allowed = [(key, request) for key in self.keys for request in permitted(self.gateway, BUCKET, key)]
            undeclared = [(key, request) for key, request in allowed if not self.is_declared(key, request)]
            self.checks.update(declared=len(allowed) - len(undeclared), named=len(undeclared))
            return [(key[:1], request, outcome) for key, request in undeclared if not self.is_named(key, request, outcome)]

        settles(violations)
        strict = self.gateway.run("apply -f bucket.yaml --strict")
        assert (strict.returncode, "No difference" in strict.stdout) == ((3, False) if outcome["undeclared"] else (0, True))

    def next_root_key(self) -> Key | None:
        """The value of the next start's variables."""
        change = self.root_changes.pop() if self.root_changes else "same"
        print("root key:", change)
        if change == "new":
            self.replaced.append(self.configured)
            self.configured = self.root = (f"root-{len(self.replaced)}", self.random.randbytes(20).hex())
        elif change == "deleted":
            made = self.admin("key create --root")
            self.root = (made["accessKeyId"], made["secretAccessKey"])
            self.gateway.succeeds(f"key delete {self.configured[0]}")
            self.deleted.add(self.configured)
        return {"missing": None, "replaced": self.replaced[0]}.get(change, self.configured)

    def restart(self) -> None:
        name, values = self.gateway.name, self.next_root_key() or (None, None)
        variables = dict(zip(["CAIRN_ROOT_ACCESS_KEY_ID", "CAIRN_ROOT_SECRET_ACCESS_KEY"], values, strict=True))
        self.gateway.stop()
        command = f"cairn serve --data {name} --manifest bucket.yaml"
        self.gateway = Gateway(self.machine, name, command, port=self.gateway.port, key=self.root, **variables)
        # The connections of the cached clients have ended.
        s3_of.cache_clear()
        self.collect_keys()
        ended = [*self.deleted, *self.disabled, *self.replaced]
        assert [key[0] for key in ended if permitted(self.gateway, BUCKET, key)] == []
        self.gateway.s3.list_buckets()

    def access(self) -> dict[Key, set[Request]]:
        return {key: permitted(self.gateway, BUCKET, key) for key in self.keys}

    def check_restart(self) -> None:
        """The manifest is the one that was applied last."""
        before, held = self.access(), self.held(self.gateway, BUCKET)
        self.restart()
        assert (self.access(), self.held(self.gateway, BUCKET)) == (before, held)

    def check_restart_with_another_manifest(self) -> None:
        # A Deny would hide the expiry from the root key.
        self.gateway.s3.delete_bucket_policy(Bucket=BUCKET)
        old, before, held = self.spec, self.access(), self.held(self.gateway, BUCKET)
        old_prefixes, old_days = self.public_prefixes(), days_until_expiry(self.gateway)
        self.edit()
        self.save()
        self.restart()
        for key, allowed in self.access().items():
            had = before[key] if key in before else before.get(held.get(self.issued[key], ("none",)), set())
            assert allowed <= had, (key[:1], allowed - had)
            self.checks.update(withdrawn=len(had - allowed))
            if key in self.issued:
                assert all(self.is_declared(key, request) for request in allowed), (key[0], allowed)
            elif key not in self.ungranted:
                assert {request for request in had - allowed if request[0] != "share"} == set(), key[0]

        declared, prefixes = self.spec.get("public", {}).get("prefixes", []), self.public_prefixes()
        assert all(prefix in self.published or prefix.startswith(tuple(declared)) for prefix in prefixes), prefixes
        assert old_prefixes - set(old.get("public", {}).get("prefixes", [])) <= prefixes, prefixes
        if old.get("objectOwnership") == "ObjectWriter" != self.spec.get("objectOwnership"):
            assert attempt(lambda: self.gateway.s3.put_object(Bucket=BUCKET, Key="new", ACL="public-read"))
        for prefix, days in days_until_expiry(self.gateway).items():
            rules = [rule for rule in self.spec.get("lifecycle", []) if prefix.startswith(rule["prefix"])]
            assert days == max(old_days[prefix], min((rule["expireDays"] for rule in rules), default=math.inf)), prefix

    def public_prefixes(self) -> set[str]:
        return set(self.admin(f"bucket show {BUCKET}")["settings"].get("publicPrefixes", []))

    def check_export(self) -> None:
        self.checks.update(["exports"])
        name = f"copy-{self.seed}-{self.checks['exports']}"
        text = self.gateway.succeeds(f"export {BUCKET}")
        (self.machine.directory / "copy.yaml").write_text(text.replace(f"name: {BUCKET}\n", f"name: {name}\n"))
        self.copy.succeeds("apply -f copy.yaml --apply")
        fill(self.copy, name)
        sources = self.held(self.gateway, BUCKET)
        pairs = [((), ()), *((sources[user], key) for user, key in self.held(self.copy, name).items())]
        copied = {source: permitted(self.copy, name, key) for source, key in pairs}
        self.checks.update(copied=sum(map(len, copied.values())))
        settles(
            lambda: [(more, text) for key, allowed in copied.items() if (more := allowed - permitted(self.gateway, BUCKET, key))]
        )

    def check_export_under_a_block(self) -> None:
        level = self.random.choice(["--all", "--tenant default", f"--bucket {BUCKET}"])
        self.admin(f"bucket publish {BUCKET} --prefix a/")
        self.published.add("a/")
        self.gateway.succeeds(f"public-access block {level}")
        settles(lambda: permitted(self.gateway, BUCKET, ()))
        self.check_export()
        self.gateway.succeeds(f"public-access unblock {level}")
        eventually("the block has ended", lambda: ("get", "a/") in permitted(self.gateway, "witness", ()))

    def run(self) -> None:
        for number in range(1, ROUNDS + 1):
            self.change_by_hand()
            if number % 2 == 0:
                self.check_export()
            if number % 8 == 0:
                self.check_restart()
            if number % 3 == 0:
                self.check_restart_with_another_manifest()
            else:
                self.edit()
            self.check_apply()
        self.gateway.stop()
        assert all(self.checks[kind] for kind in ["declared", "named", "copied", "withdrawn"]), self.checks


class Properties(Machine):
    def test_all_access_is_declared_or_named_and_no_restart_or_export_adds_any(self) -> None:
        copy = Gateway(self, "copy", "cairn serve --data copy")
        for seed in range(SEED, SEED + SEEDS):
            print(f"CAIRN_SEED={seed}")
            History(self, seed, copy).run()
