"""A second import of users reports or applies what has changed at the source."""

import json
from typing import Any

from botocore.exceptions import ClientError
from gateway.imports.sources import Importing
from harness import Minio, client

READ = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::data/*"]}


class Sync(Importing):
    def setUp(self) -> None:
        super().setUp()
        self.embedded()
        self.s3.create_bucket(Bucket="data")
        self.s3.put_object(Bucket="data", Key="file", Body=b"x")

    def reads(self, *keys: str) -> list[bool]:
        def works(key: str) -> bool:
            try:
                return bool(client(self.url, key=(key, f"{key}-secret")).get_object(Bucket="data", Key="file")["Body"].read())
            except ClientError:
                return False

        return [works(key) for key in keys]

    def outcomes(self, options: str) -> dict[str, str]:
        self.report = self.gateway.admin(f"import users {options}")
        of_keys = {each.get("accessKeyId", each["user"]): each["outcome"] for each in self.report["identities"]}
        all_outcomes = of_keys | {f"{each['kind']} {each['name']}": each["outcome"] for each in self.report["entities"]}
        return {name: outcome for name, outcome in all_outcomes.items() if outcome != "unchanged"}

    def seaweedfs(self, *identities: dict[str, Any]) -> str:
        def with_key(identity: dict[str, Any]) -> dict[str, Any]:
            key = identity.pop("key", identity["name"])
            credential = {"accessKey": key, "secretKey": f"{key}-secret", "status": identity.pop("status", "Active")}
            return {"credentials": [credential], "actions": ["Read"]} | identity

        (self.directory / "s3.json").write_text(json.dumps({"identities": [with_key(dict(each)) for each in identities]}))
        return "s3.json"

    def test_minio(self) -> None:
        address = Minio(self).address_for_mc()

        def export(*commands: str) -> str:
            lines = [f"mc admin {command}" for command in [*commands, "cluster iam export old --output users.zip"]]
            self.output("rm -f users.zip; " + " && ".join(lines), MC_HOST_old=address)
            return "users.zip"

        def policy(*statements: dict[str, Any]) -> str:
            (self.directory / "p.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
            return "policy create old read p.json"

        keys = ["leaver", "gone", "member", "app"]
        self.outcomes(
            export(
                policy(READ),
                *(f"user add old {name} {name}-secret" for name in keys[:3]),
                "group add old team leaver gone member",
                "policy attach old read --group team",
                "user svcacct add old member --access-key app --secret-key app-secret",
            )
        )
        self.assertEqual(self.reads(*keys), [True] * 4)
        member = self.gateway.admin("user show member")
        self.assertEqual((member["groups"], member["usedBy"]), (["team"], ["key app", "key member"]))
        self.assertEqual(self.gateway.admin("group show team")["policies"], ["read"])

        export("user disable old leaver", "user remove old gone")
        self.assertEqual(self.outcomes("users.zip"), dict.fromkeys(["leaver", "gone", "user leaver", "user gone"], "conflict"))
        self.assertRegex(self.admin("import users users.zip"), r"leaver:\n  The source does not allow this key.*--sync.*revoke")
        planned = {"user leaver": "updated", "gone": "removed", "user gone": "removed"}
        self.assertEqual(self.outcomes("users.zip --sync --dry-run"), planned)
        self.assertEqual(self.reads(*keys), [True] * 4)
        self.assertEqual(self.outcomes("users.zip --sync"), planned)
        self.assertEqual(self.reads(*keys), [False, False, True, True])
        self.assertEqual(self.outcomes("users.zip --sync"), {})

        # A new user must not get the group's earlier, wider policy.
        export(policy(READ | {"Action": ["s3:PutObject"]}), "user add old new new-secret", "group add old team new")
        self.assertEqual(self.outcomes("users.zip")["new"], "created")
        self.assertEqual(self.reads("new", "member"), [False, True])
        export("user enable old leaver")
        self.assertEqual(self.outcomes("users.zip --sync")["user new"], "created")
        self.assertEqual(self.reads("new", "leaver", "member", "app"), [False] * 4)
        self.admin("user set new --attach AmazonS3ReadOnlyAccess")
        self.assertEqual(self.reads("new"), [True])
        self.assertTrue(self.gateway.admin("user show leaver")["enabled"])

    def test_a_sync_touches_only_its_own_source(self) -> None:
        self.admin("user create local --attach AmazonS3FullAccess")
        self.admin("key import --whole-tenant --access-key-id manual --secret-access-key manual-secret")
        first = [
            {"name": "ann"},
            {"name": "bob"},
            {"name": "local", "key": "theirs", "actions": ["List"]},
            {"name": "a b", "key": "odd"},
        ]
        self.assertEqual(self.outcomes(self.seaweedfs(*first))["user local"], "conflict")
        self.assertEqual(self.reads("ann", "bob", "theirs", "odd"), [True, True, False, True])
        self.refused(f"import users {self.seaweedfs({'name': 'cy'})} --sync", "--source with one of seaweedfs")
        self.outcomes("s3.json")
        self.assertEqual(self.report["source"], "seaweedfs-2")

        self.admin("key import --user bob --access-key-id added --secret-access-key added-secret")
        changed = self.outcomes(f"{self.seaweedfs({'name': 'ann', 'status': 'Inactive'})} --sync")
        self.assertEqual(
            [changed[name] for name in ["ann", "bob", "user bob", "odd"]], ["updated", "removed", "conflict", "removed"]
        )
        self.assertEqual(self.reads("ann", "bob", "added", "odd", "cy", "manual"), [False] * 4 + [True] * 2)
        self.outcomes(f"{self.seaweedfs({'name': 'ann'})} --sync")
        self.assertEqual(self.reads("ann"), [True])
        self.assertEqual(self.gateway.admin("user show local")["policies"], ["AmazonS3FullAccess"])
