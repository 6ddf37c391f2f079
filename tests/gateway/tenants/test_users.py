"""Users, groups and policies, through AWS's IAM API and `cairn admin` (A2, A6)."""

import json
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

import pytest
from gateway.tenants.iam import FULL_ACCESS, READ_ONLY, Caller, allow, deny, manager, outcome, policy
from gateway.tenants.provider import Provider

OWN_KEYS = allow("iam:*", "arn:aws:iam::*:user/${aws:username}")


class Users(Provider):
    def user(self, name: str, *statements: dict) -> Caller:
        self.iam.create_user(UserName=name)
        if statements:
            self.iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=policy(*statements))
        return Caller(self.gateway, self.iam.create_access_key(UserName=name)["AccessKey"])

    def start(self) -> None:
        self.acme = manager(self.gateway, "acme")
        self.iam, self.account = (self.acme.iam, self.acme.sts.get_caller_identity()["Account"])

    def test_embedded(self) -> None:
        self.embedded()
        self.start()
        for check in [self.changes, self.callers, self.principals, self.sessions, self.versions, self.commands, self.mistakes]:
            with self.subTest(check.__name__):
                check()

    @pytest.mark.sharded
    def test_a_change_reaches_all_gateways_within_a_second(self) -> None:
        others = self.three_gateways()[1:]
        self.start()
        self.changes([lambda caller, other=other: caller.client("s3", other) for other in others], wait=1)
        self.versions()

    def changes(self, clients: Sequence[Callable] = (lambda caller: caller.s3,), wait: float = 0) -> None:
        ann, member = self.user("ann"), {"GroupName": "team", "UserName": "ann"}
        session = Caller(self.gateway, ann.sts.get_session_token()["Credentials"])
        readers = [client(caller) for client in clients for caller in [ann, session]]
        attachment, key = ({"GroupName": "team", "PolicyArn": READ_ONLY}, {"UserName": "ann", "AccessKeyId": ann.id})
        self.iam.create_group(GroupName="team")
        self.iam.add_user_to_group(**member)
        for change, works in [
            (lambda: self.iam.attach_group_policy(**attachment), True),
            (lambda: self.iam.detach_group_policy(**attachment), False),
            (lambda: self.iam.attach_group_policy(**attachment), True),
            (lambda: self.iam.update_access_key(**key, Status="Inactive"), False),
            (lambda: self.admin(f"key enable {ann.id}"), True),
            (lambda: self.admin("user disable ann --tenant acme"), False),
            (lambda: self.admin("user enable ANN --tenant acme"), True),
            (lambda: self.iam.update_group(GroupName="team", NewGroupName="Team"), True),
            (lambda: self.iam.remove_user_from_group(**member), False),
        ]:
            change()
            time.sleep(wait)
            self.assertEqual({outcome(s3.get_object, Bucket="data", Key="file") == "OK" for s3 in readers}, {works})

    def callers(self) -> None:
        """Only a root key and a key that manages users may call the API, and each only for its own tenant."""
        other, powerful = (manager(self.gateway, "other"), self.user("powerful", allow("*")))
        whole = Caller(self.gateway, self.gateway.admin("key create --whole-tenant --tenant acme"))
        temporary = Caller(self.gateway, self.acme.sts.get_session_token()["Credentials"])
        for caller in [whole, temporary, powerful]:
            self.assertEqual(outcome(caller.iam.list_users), "AccessDenied")
        self.assertEqual(self.iam.get_user()["User"]["Arn"], f"arn:aws:iam::{self.account}:root")
        root = Caller(self.gateway, self.gateway.admin("key create --root"))
        for caller in [other, root]:
            self.assertEqual(caller.iam.list_users()["Users"], [])
            self.assertEqual(outcome(caller.iam.delete_access_key, AccessKeyId=powerful.id), "NoSuchEntity")
        self.assertEqual(outcome(self.iam.delete_access_key, AccessKeyId=whole.id), "NoSuchEntity")
        self.assertEqual(powerful.read(bucket=self.gateway.admin("bucket show data --tenant other")["alias"]), "AccessDenied")
        self.refused("key create --manage-users --tenant acme --read-only", "cannot be used with")
        self.refused(f"key narrow {self.acme.id} --bucket data", "cannot be narrowed")

        self.assertEqual(outcome(self.user("s3-only", allow("*", "arn:aws:s3:::*")).iam.create_access_key), "AccessDenied")
        own = self.user("own", OWN_KEYS)
        second = own.iam.create_access_key()["AccessKey"]["AccessKeyId"]
        for status in ["Inactive", "Active"]:
            own.iam.update_access_key(AccessKeyId=second, Status=status)
        own.iam.delete_access_key(AccessKeyId=second)
        self.assertEqual([key["AccessKeyId"] for key in own.iam.list_access_keys()["AccessKeyMetadata"]], [own.id])
        for options in ["--prefix a/", "--expires 1d"]:
            limited = Caller(self.gateway, self.gateway.admin(f"key create --user own --tenant acme {options}"))
            self.assertEqual(outcome(limited.iam.create_access_key), "AccessDenied")
        listed = {key["accessKeyId"]: key for key in self.gateway.admin("key list --user own --tenant acme")["items"]}
        self.assertEqual((len(listed), listed[own.id]["createdBy"]), (3, f"key {self.acme.id}"))
        self.gateway.wait_for_log("IAM: done.*CreateAccessKey.*" + own.id)

    def principals(self) -> None:
        self.acme.s3.create_bucket(Bucket="homes")
        old = Caller(self.gateway, self.gateway.admin("key create --own-buckets --account root --tenant acme"))
        bob = self.user("bob", allow("s3:PutObject", "homes/${aws:username}/*"))
        self.iam.update_user(UserName="bob", NewPath="/staff/")
        arn = f"arn:aws:iam::{self.account}:user/staff/bob"
        self.assertEqual(bob.sts.get_caller_identity()["Arn"], arn)
        for key, expected in [("bob/a", "OK"), (f"{bob.id}/a", "AccessDenied")]:
            self.assertEqual(outcome(bob.s3.put_object, Bucket="homes", Key=key), expected)
        for name, expected in [(arn, "OK"), (arn.replace("staff/bob", bob.id), "OK"), (self.account, "AccessDenied")]:
            statement = allow("s3:GetObject", "homes/*", Principal={"AWS": name})
            self.acme.s3.put_bucket_policy(Bucket="homes", Policy=policy(statement))
            self.assertEqual(bob.read("bob/a", "homes"), expected, name)
        self.assertEqual(outcome(self.iam.create_user, UserName=old.id), "EntityAlreadyExists")
        self.assertEqual(outcome(self.iam.update_user, UserName="bob", NewUserName=old.id), "EntityAlreadyExists")
        namesake = "key import --whole-tenant --tenant acme --access-key-id bob --secret-access-key 12345678"
        self.refused(namesake, "is the name of a user")

        # The parts of an upload have the headers that the policy requires, and a batch is decided key by key.
        encrypted = {"StringEquals": {"s3:x-amz-server-side-encryption": "AES256"}}
        eve = self.user("eve", allow("s3:PutObject", "homes/*", Condition=encrypted), allow("s3:DeleteObject", "homes/eve/*"))
        target = {"Bucket": "homes", "Key": "eve/large"}
        target["UploadId"] = eve.s3.create_multipart_upload(**target, ServerSideEncryption="AES256")["UploadId"]
        parts = [{"PartNumber": 1, "ETag": eve.s3.upload_part(**target, PartNumber=1, Body=b"x")["ETag"]}]
        self.assertEqual(outcome(eve.s3.abort_multipart_upload, **target), "AccessDenied")
        eve.s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
        done = eve.s3.delete_objects(Bucket="homes", Delete={"Objects": [{"Key": "eve/large"}, {"Key": "bob/a"}]})
        self.assertEqual((done["Deleted"][0]["Key"], done["Errors"][0]["Key"]), ("eve/large", "bob/a"))

    def sessions(self) -> None:
        """AWS's way to revoke sessions leaves the key and later sessions alone."""
        cy = self.user("cy", allow("s3:GetObject"))
        earlier = Caller(self.gateway, cy.sts.get_session_token()["Credentials"])
        time.sleep(1)
        # Without an argument, gmtime reads a coarse clock that can still show the previous second.
        older = {"DateLessThan": {"aws:TokenIssueTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time()))}}
        self.iam.put_user_policy(UserName="cy", PolicyName="revoke", PolicyDocument=policy(deny("*", Condition=older)))
        later = Caller(self.gateway, cy.sts.get_session_token()["Credentials"])
        self.assertEqual([caller.read() for caller in [earlier, later, cy]], ["AccessDenied", "OK", "OK"])

    def versions(self) -> None:
        dan, texts = (self.user("dan"), [policy(allow("s3:GetObject", "data/ü *")), policy(allow("s3:GetObject"))])
        named = {"PolicyArn": self.iam.create_policy(PolicyName="p", Path="/x/", PolicyDocument=texts[0])["Policy"]["Arn"]}
        self.iam.attach_user_policy(UserName="dan", **named)
        for _ in range(4):
            self.iam.create_policy_version(**named, PolicyDocument=texts[1])
        self.assertEqual(outcome(self.iam.create_policy_version, **named, PolicyDocument=texts[1]), "LimitExceeded")
        self.assertEqual(self.iam.get_policy_version(**named, VersionId="v1")["PolicyVersion"]["Document"], json.loads(texts[0]))
        self.assertEqual(dan.read(), "AccessDenied")
        self.iam.set_default_policy_version(**named, VersionId="v3")
        self.assertEqual(dan.read(), "OK")
        self.assertEqual(outcome(self.iam.delete_policy_version, **named, VersionId="v3"), "DeleteConflict")
        self.assertEqual(outcome(self.iam.delete_policy, **named), "DeleteConflict")
        self.assertEqual(outcome(self.iam.delete_policy, PolicyArn=FULL_ACCESS), "ValidationError")

        # Terraform changes one user from ten threads.
        def join(number: int) -> None:
            self.iam.create_group(GroupName=f"g{number}")
            self.iam.attach_group_policy(GroupName=f"g{number}", **named)
            self.iam.add_user_to_group(GroupName=f"g{number}", UserName="dan")

        with ThreadPoolExecutor(10) as pool:
            list(pool.map(join, range(10)))
        self.assertEqual(len(self.iam.list_groups_for_user(UserName="dan")["Groups"]), 10)
        self.assertEqual(outcome(self.iam.add_user_to_group, GroupName="team", UserName="dan"), "LimitExceeded")
        pages = self.iam.get_paginator("list_entities_for_policy").paginate(**named, PaginationConfig={"PageSize": 3})
        holders = pages.build_full_result()
        self.assertEqual((len(holders["PolicyGroups"]), len(holders["PolicyUsers"])), (10, 1))
        self.assertEqual(self.iam.get_policy(**named)["Policy"]["AttachmentCount"], 11)

    def commands(self) -> None:
        text = json.dumps(json.loads(policy(allow("s3:*"), deny("s3:GetObject", "data/file", Sid="Hidden"))), indent=2)
        (self.directory / "p.json").write_bytes(("\ufeff" + text.replace("\n", "\r\n")).encode())
        (self.directory / "typo.json").write_text(text.replace("GetObject", "GetObjekt"))
        cli = manager(self.gateway, "cli")
        self.refused("policy create p typo.json --tenant cli", 'did you mean "s3:GetObject"? (line 11)')
        for command in ["policy create p p.json", "group create g --attach p", "user create u --group g"]:
            self.admin(f"{command} --tenant cli")
        explained = self.gateway.admin("access explain data/file --user u --tenant cli")
        self.assertEqual([explained[name] for name in ["allowed", "policy", "group", "statement"]], [False, "p", "g", 2])
        self.assertEqual(explained["reason"], 'statement 2 of the policy p of the group g denies it (Sid "Hidden")')
        self.admin("key create --user u --tenant cli")
        self.admin("user disable u --tenant cli")
        self.assertEqual(self.gateway.admin("access explain data/other --user u --tenant cli")["reason"], "the user is disabled")
        self.refused("user delete u --tenant cli", "--with-keys")
        self.refused("policy delete p --tenant cli", "policy show p")
        self.refused("user set u --detach p --tenant cli", "Its groups may have it")
        self.refused("user show u", "Check the tenant")
        # An update keeps the version to which the administrator has just gone back.
        for number in range(2, 7):
            first = self.admin("policy show p --document --version-id v1 --tenant cli")
            (self.directory / "next.json").write_text(first.replace("Hidden", f"S{number}"))
            self.admin("policy set p --default-version v1 --tenant cli")
            self.admin("policy update p next.json --tenant cli")
        versions = self.gateway.admin("policy show p --tenant cli")["documents"]
        self.assertEqual([version["name"] for version in versions], ["v1", "v3", "v4", "v5", "v6"])
        # Neither of these would deny anything.
        for document, message in [
            (policy(deny("iam:CreateAcessKey")), 'did you mean "iam:CreateAccessKey"'),
            (json.dumps({"Statement": deny("s3:*", "data/${aws:username}/*")}), 'needs "Version"'),
        ]:
            (self.directory / "next.json").write_text(document)
            self.refused("user set u --inline no=next.json --tenant cli", message)
        cli.s3.delete_object(Bucket="data", Key="file")
        self.admin(f"key delete {cli.id}")
        for command in ["user set u --name v", "user delete v --with-keys", "group delete g", "bucket delete data"]:
            self.admin(f"{command} --tenant cli")
        self.refused("tenant delete cli", "still has the policy p")
        self.admin("policy delete p --tenant cli")
        self.admin("tenant delete cli")

    def mistakes(self) -> None:
        for request, arguments, expected in [
            (self.iam.create_user, {"UserName": "a b"}, "ValidationError"),
            (self.iam.create_user, {"UserName": "x", "Path": "no"}, "ValidationError"),
            (self.iam.create_user, {"UserName": "x", "PermissionsBoundary": READ_ONLY}, "ValidationError"),
            (self.iam.get_user, {"UserName": "x"}, "NoSuchEntity"),
            (self.iam.create_policy, {"PolicyName": "x", "PolicyDocument": "{"}, "MalformedPolicyDocument"),
            (self.iam.create_policy, {"PolicyName": "x", "PolicyDocument": policy(deny("sts:*"))}, "MalformedPolicyDocument"),
            (self.iam.attach_user_policy, {"UserName": "ann", "PolicyArn": READ_ONLY.replace("::aws", "::1")}, "NoSuchEntity"),
        ]:
            self.assertEqual(outcome(request, **arguments), expected, arguments)
        with self.assertRaisesRegex(Exception, "InvalidAction.*IAM action ListRoles"):
            self.iam.list_roles()
