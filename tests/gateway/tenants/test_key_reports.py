"""The reports of who reaches a bucket, and of what an ended key leaves behind."""

import json

from gateway.tenants.iam import Caller
from harness import KEY, GatewayTest, status_of


class KeyReports(GatewayTest):
    def setUp(self) -> None:
        super().setUp()
        self.embedded()

    def key(self, options: str) -> Caller:
        return Caller(self.gateway, self.gateway.admin(f"key create {options}"))

    def test_the_keys_of_a_bucket_are_those_that_reach_it(self) -> None:
        for command in [
            *(f"bucket create {name}" for name in ["data", "other"]),
            *(f"account create {name}" for name in ["partner", "stranger"]),
            *(f"user create {name}" for name in ["member", "named", "idle"]),
            "group create readers --attach AmazonS3ReadOnlyAccess",
            "user set member --group readers",
            "tenant create acme",
            "account create visitor --tenant acme",
        ]:
            self.admin(command)
        self.s3.put_object(Bucket="data", Key="file", Body=b"x")
        principals = ["arn:aws:iam::root:user/named", "arn:aws:iam::partner:root"]
        allow = {"Effect": "Allow", "Principal": {"AWS": principals}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"}
        self.s3.put_bucket_policy(Bucket="data", Policy=json.dumps({"Statement": [allow]}))
        granted = self.key("--bucket data")
        accounts = [f"--own-buckets --account {name}" for name in ["root", "partner", "stranger"]]
        users = [f"--user {name}" for name in ["member", "named", "idle"]]
        others = [self.key(options) for options in ["--whole-tenant", "--bucket other", *accounts, *users]]
        reaching = {KEY} | {key.id for key in others if status_of(key.s3.get_object, Bucket="data", Key="file") == 200}
        assert len(reaching) == 6
        visitor = self.key("--own-buckets --account visitor --tenant acme")
        self.key("--whole-tenant --tenant acme")

        def listed(part: str) -> set[str]:
            return {key["accessKeyId"] for key in self.gateway.admin("key list --bucket data")[part]}

        assert (listed("items"), listed("others")) == ({granted.id}, reaching)
        self.admin(f"key delete {granted.id}")
        text = self.admin("key list --bucket data")
        assert "No keys" not in text and all(key in text for key in reaching)
        self.admin("bucket publish data --prefix public/")
        assert listed("others") == reaching | {visitor.id, others[4].id}

    def test_ending_a_key_names_the_keys_that_it_has_created(self) -> None:
        self.admin("user create ann")
        own_keys = {"Statement": {"Effect": "Allow", "Action": "iam:CreateAccessKey", "Resource": "*"}}
        unrelated = self.key("--user ann")
        for command in ["key create --overlap 0 --replaces", "key disable", "--json key delete"]:
            leaked = self.key("--manage-users")
            leaked.iam.put_user_policy(UserName="ann", PolicyName="keys", PolicyDocument=json.dumps(own_keys))
            child = Caller(self.gateway, leaked.iam.create_access_key(UserName="ann")["AccessKey"])
            grandchild = child.iam.create_access_key()["AccessKey"]["AccessKeyId"]
            warning = self.gateway.run(f"{command} {leaked.id}").stderr
            assert child.id in warning and grandchild in warning and unrelated.id not in warning, warning
        assert self.gateway.run(f"key delete {unrelated.id}").stderr == ""
