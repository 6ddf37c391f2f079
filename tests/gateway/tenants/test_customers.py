"""A provider limits (M2), suspends and resumes a customer (M4), and gives a deleted customer's name to another (K4)."""

import csv
import io
import json
import secrets
import time
from collections import Counter
from functools import partial

import pytest
from gateway.changes.receivers import Webhook
from gateway.tenants.iam import FULL_ACCESS, Caller, allow, deny, manager, outcome, policy
from gateway.tenants.provider import Connection, Provider, Tenant
from harness import eventually, http_get

PAGE = 100_000
DOCUMENTS = {
    "website": {"IndexDocument": {"Suffix": "index.html"}, "ErrorDocument": {"Key": "public/index.html"}},
    "lifecycle": {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old"}, "Expiration": {"Days": 1}}]},
}


class Customers(Provider):
    def start(self, script: str) -> None:
        """Restarts the gateway with websites, metrics, short days and a token for acme."""
        self.gateway.stop()
        self.api, self.metrics = (self.free_address() for _ in range(2))
        self.output(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=admin -days 2 -keyout tls.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -out tls.crt"
        )
        self.new_token()
        options = f"--admin-api-listen {self.api} --admin-api-token-file tokens --admin-api-tls-cert tls.crt"
        options += f" --admin-api-tls-key tls.key --metrics-listen {self.metrics} --website-domain web.test --lifecycle-day 1s"
        self.serve(f"{script} {options}", self.gateway.port)
        for kind, document in DOCUMENTS.items():
            (self.directory / kind).write_text(json.dumps(document))

    def new_token(self) -> None:
        token = secrets.token_hex(32)
        for name, text in [("tokens", f"ci@acme {token}"), ("token", token)]:
            (self.directory / name).touch(0o600)
            (self.directory / name).write_text(text + "\n")

    def as_tenant(self, command: str) -> str:
        """Runs a command as acme's administrator. Returns OK or the error."""
        variables = {"CAIRN_ADMIN_ENDPOINT": f"https://{self.api}", "CAIRN_ADMIN_TOKEN_FILE": "token"}
        result = self.shell(f"cairn admin {command}", CAIRN_ADMIN_CA_CERT="tls.crt", **variables)
        return result.stderr if result.returncode else "OK"

    def suspension(self, acme: Caller, other: Caller) -> None:
        acme.s3.put_object(Bucket="data", Key="public/index.html", Body=bytes(PAGE))
        for command in ["bucket set data --website website", "bucket publish data --prefix public/", "bucket show data"]:
            self.assertEqual(self.as_tenant(command), "OK")
        alias = self.gateway.admin("bucket show data --tenant acme")["alias"]
        session = Caller(self.gateway, acme.sts.get_session_token()["Credentials"])
        public, site = {"Bucket": alias, "Key": "public/index.html"}, {"Host": f"{alias}.web.test"}
        # Unlike a key with grants, this one can read another tenant's public objects (A2).
        outsider = Caller(self.gateway, self.gateway.admin("key create --own-buckets --account root --tenant other"))
        presigned = acme.s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": "file"})
        form = acme.s3.generate_presigned_post("data", "form")
        fields = [f'name="{name}"\r\n\r\n{value}' for name, value in (form["fields"] | {"file": "x"}).items()]
        body = "".join(f"--b\r\nContent-Disposition: form-data; {field}\r\n" for field in fields) + "--b--\r\n"

        def reads() -> set[str]:
            found = {acme.read(), session.read(), outcome(acme.s3.list_buckets), outcome(acme.iam.list_users)}
            found |= {outcome(acme.sts.get_session_token), outcome(acme.sts.get_caller_identity)}
            found |= {outcome(outsider.s3.get_object, **public)}
            return found | {outcome(outsider.s3.copy_object, Bucket="data", Key="copy", CopySource=public)}

        def changes() -> set[str]:
            name = f"new-{secrets.token_hex(4)}"
            found = {outcome(acme.s3.create_bucket, Bucket=name), outcome(acme.iam.create_user, UserName=name)}
            requests = [acme.s3.put_object, session.s3.put_object, acme.s3.create_multipart_upload, acme.s3.delete_object]
            found |= {outcome(request, Bucket="data", Key=name) for request in requests}
            return found | {outcome(acme.s3.delete_objects, Bucket="data", Delete={"Objects": [{"Key": name}]})}

        def statuses() -> list[int]:
            post = Connection(form["url"], body.encode(), "POST", **{"Content-Type": "multipart/form-data; boundary=b"})
            return [each.send()[0] for each in [Connection(presigned), Connection(f"{self.url}/public/", **site), post]]

        for command, read, change, expected, listing, creation in [
            ("suspend acme --read-only", "OK", "AccountProblem", [200, 200, 403], "OK", "read-only"),
            ("suspend acme", "AllAccessDisabled", "AllAccessDisabled", [403, 403, 403], "suspended", "suspended"),
            ("resume acme", "OK", "OK", [200, 200, 204], "OK", "OK"),
        ]:
            self.admin(f"tenant {command}")
            self.assertEqual((reads(), changes(), statuses(), other.read()), ({read}, {change}, expected, "OK"), command)
            self.assertIn(listing, self.as_tenant("bucket list"))
            self.assertIn(creation, self.as_tenant("key create --bucket data"))
            self.assertEqual(self.as_tenant("usage --from yesterday"), "OK")
            self.assertIn("only a store administrator", self.as_tenant("tenant resume acme"))
            self.assertEqual(outsider.read(bucket=alias), "AccessDenied", "a private object reveals nothing (A3)")

        for caller in [acme, other]:
            caller.s3.put_object(Bucket="data", Key="old", Body=b"x")
        self.admin("tenant suspend acme --read-only")
        self.assertRegex(self.admin("tenant set acme --requests 1000"), "State +read-only")
        for tenant in ["acme", "other"]:
            self.admin(f"lifecycle set data --rules lifecycle --apply --tenant {tenant}")
        eventually("lifecycle rules have run", lambda: other.read("old") == "NoSuchKey")
        time.sleep(1)
        self.assertEqual(acme.read("old"), "OK")
        self.admin("tenant resume acme")
        eventually("the rules run again", lambda: acme.read("old") == "NoSuchKey")
        self.admin("tenant suspend acme")
        sample = 'cairn_tenant_suspended{tenant="acme"} 1'
        eventually("the metric shows it", lambda: sample in http_get(f"http://{self.metrics}/metrics/buckets"))
        eventually("storage is metered", lambda: self.used("--tenant acme --bucket data")["byteHours"])
        self.assertRegex(self.admin("tenant list"), r"acme .* suspended\n(.|\n)*other .* active")
        self.admin("tenant resume acme")

    def reductions(self, acme: Caller) -> None:
        """A read-only tenant takes access away through each API, and gets none back."""
        s3, iam, bucket = acme.s3, acme.iam, {"Bucket": "leaky"}
        public, guard = allow("s3:GetObject", "leaky/*", Principal="*"), deny("s3:GetObject", "leaky/hr/*", Principal="*")
        s3.create_bucket(**bucket, ObjectOwnership="ObjectWriter", ACL="public-read")
        s3.put_object(**bucket, Key="file", ACL="public-read")
        s3.put_bucket_website(**bucket, WebsiteConfiguration=DOCUMENTS["website"])
        s3.put_bucket_lifecycle_configuration(**bucket, LifecycleConfiguration=DOCUMENTS["lifecycle"])
        self.admin("bucket publish leaky --prefix a/ --prefix b/ --tenant acme")
        users = {}
        for name in ["ann", "bob", "eve"]:
            arn = iam.create_user(UserName=name)["User"]["Arn"]
            iam.attach_user_policy(UserName=name, PolicyArn=FULL_ACCESS)
            users[name] = Caller(self.gateway, iam.create_access_key(UserName=name)["AccessKey"])
        named = allow("s3:ListBucket", "leaky", Principal={"AWS": arn})
        s3.put_bucket_policy(**bucket, Policy=policy(public, named, guard))
        ann = {"UserName": "ann", "AccessKeyId": users["ann"].id}
        url = f"{self.url}/{self.gateway.admin('bucket show leaky --tenant acme')['alias']}/file"
        self.admin("tenant terminate acme --read-only --apply")
        self.assertRegex(self.admin("tenant list"), "acme .* read-only, deletion after 2")
        self.assertEqual(Connection(url).send()[0], 200)

        refused, block = "AccountProblem", {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}}
        cors = {"CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}}
        for request, arguments, expected in [
            (iam.update_access_key, ann | {"Status": "Inactive"}, "OK"),
            (iam.update_access_key, ann | {"Status": "Active"}, refused),
            (iam.create_access_key, {"UserName": "ann"}, refused),
            (iam.delete_access_key, ann, "OK"),
            (iam.detach_user_policy, {"UserName": "ann", "PolicyArn": FULL_ACCESS}, "OK"),
            (iam.attach_user_policy, {"UserName": "ann", "PolicyArn": FULL_ACCESS}, refused),
            (iam.delete_user, {"UserName": "ann"}, "OK"),
            (s3.delete_bucket_policy, bucket, refused),
            (s3.put_bucket_policy, bucket | {"Policy": policy(named, guard)}, "OK"),
            (s3.put_bucket_policy, bucket | {"Policy": policy(public, named, guard)}, refused),
            (s3.put_bucket_acl, bucket | {"ACL": "public-read-write"}, refused),
            (s3.put_bucket_acl, bucket | {"ACL": "private"}, "OK"),
            (s3.put_object_acl, bucket | {"Key": "file", "ACL": "private"}, "OK"),
            (s3.put_object_acl, bucket | {"Key": "file", "ACL": "public-read"}, refused),
            (s3.put_public_access_block, bucket | block, "OK"),
            (s3.delete_public_access_block, bucket, refused),
            (s3.put_bucket_cors, bucket | cors, refused),
            (s3.delete_bucket_website, bucket, "OK"),
        ]:
            self.assertEqual(outcome(request, **arguments), expected, (request.__name__, arguments))
        for command, expected in [
            (f"key disable {users['bob'].id}", "OK"),
            (f"key enable {users['bob'].id}", "read-only"),
            ("user delete bob --with-keys", "OK"),
            ("user disable eve", "OK"),
            ("user enable eve", "read-only"),
            ("bucket unpublish leaky --prefix a/", "OK"),
            ("bucket publish leaky --prefix c/", "read-only"),
            ("lifecycle set leaky --rules none --apply", "read-only"),
        ]:
            self.assertIn(expected, self.as_tenant(command), command)
        self.assertEqual((Connection(url).send()[0], {user.read() for user in users.values()}), (403, {"InvalidAccessKeyId"}))
        self.admin("tenant resume acme")

    def request_limit(self, acme: Caller, other: Caller) -> None:
        """IAM and STS spend the limit, but a used-up limit does not keep a key alive."""
        keys = [acme.iam.create_access_key(UserName="eve")["AccessKey"]["AccessKeyId"] for _ in range(8)]
        self.admin("user enable eve --tenant acme")
        self.admin("tenant set acme --requests 1")
        tag = partial(acme.iam.tag_user, UserName="eve", Tags=[{"Key": "team", "Value": "hr"}])
        for request in [tag, acme.iam.list_users, acme.sts.get_session_token, acme.sts.get_caller_identity]:
            eventually("a request is refused", lambda request=request: "Throttling" in [outcome(request) for _ in range(5)])
        self.assertEqual({outcome(acme.iam.delete_access_key, UserName="eve", AccessKeyId=key) for key in keys}, {"OK"})
        self.assertEqual({outcome(other.iam.list_users) for _ in range(5)}, {"OK"})
        started = time.monotonic()
        self.assertEqual({self.as_tenant(f"group create team-{number}") for number in range(4)}, {"OK"})
        self.assertGreater(time.monotonic() - started, 1.9, "an administrator's changes wait for the limit")
        self.admin("tenant set acme --requests none --bandwidth none")

    def error_document(self) -> None:
        """M2: a denial is free, but not the bytes of the page that the owner has chosen for it."""
        self.admin("tenant create site")
        s3 = Caller(self.gateway, self.gateway.admin("key create --whole-tenant --tenant site")).s3
        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="public/index.html", Body=bytes(PAGE))
        self.admin("bucket set data --website website --tenant site")
        self.admin("bucket publish data --prefix public/ --tenant site")
        host = self.gateway.admin("bucket show data --tenant site")["alias"] + ".web.test"
        self.assertEqual({Connection(f"{self.url}/private", Host=host).send() for _ in range(3)}, {(403, PAGE)})

    def reused_name(self) -> None:
        Tenant(self.gateway, "acme").s3.delete_object(Bucket="data", Key="x")
        self.assert_traffic("--tenant acme", Counter(deletes=1))
        self.admin("bucket delete data --tenant acme")
        self.admin(f"key delete {self.gateway.admin('key list --tenant acme')['items'][0]['accessKeyId']}")
        self.assertEqual(self.as_tenant("bucket list"), "OK")
        self.admin(f"remote add events --webhook '{Webhook(self).url}' --tenant acme --tenant site")
        tokens = self.directory / "tokens"
        valid = tokens.read_text()
        tokens.write_text(valid + "typo\n")
        self.refused("tenant delete acme", "tokens: line 2")
        tokens.rename(self.directory / "aside")
        self.refused("tenant delete acme", "cannot read its token file")
        (self.directory / "aside").rename(tokens)
        tokens.write_text("# no tokens\n")
        self.admin("tenant create brief")
        self.admin("tenant delete brief")
        tokens.write_text(valid)
        self.admin("tenant delete acme")
        self.assertEqual(self.gateway.admin("remote list")["items"][0]["allow"], [{"tenant": "site", "bucket": None}])
        self.refused("remote set events --remove-tenant '#999999'", "no such grant")

    def customers(self, script: str) -> None:
        self.start(script)
        self.error_document()
        self.reused_name()
        for options in ["", "--ignore-existing", "--uid other"]:
            self.refused(f"tenant create acme {options}", "tenant create acme --reuse-name")
        self.admin("tenant create acme --reuse-name")
        self.assertIn("the tenant of this token was deleted", self.as_tenant("bucket list"))
        self.admin("tenant delete acme")
        self.new_token()
        self.refused("tenant create acme", "--reuse-name")
        acme, other = manager(self.gateway, "acme", "--reuse-name"), manager(self.gateway, "other")
        self.suspension(acme, other)
        self.reductions(acme)
        self.request_limit(acme, other)
        self.assert_traffic("--tenant site", Counter(writes=1, bytesIn=PAGE, bytesOut=3 * PAGE))
        eventually("the counts are saved", lambda: self.traffic("--tenant acme").total())
        rows = csv.DictReader(io.StringIO(self.admin("usage --from yesterday --to now --by tenant --output csv")))
        earlier, present = (row for row in rows if row["tenant"] == "acme")
        self.assertEqual([earlier[name] for name in ["tenant_deleted", "deletes", "writes"]], ["true", "1", "0"])
        self.assertEqual(present["tenant_deleted"], "false")
        self.refused("tenant set acme --bandwidth 100Mb/s", "bits")

    def test_embedded(self) -> None:
        self.embedded()
        self.customers("cairn serve --data new")

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.customers("cairn serve --config new.toml")

    @pytest.mark.sharded
    def test_a_suspension_reaches_all_gateways_within_a_second(self) -> None:
        gateways = self.three_gateways()
        acme = Tenant(self.gateway, "acme")
        clients = [acme.client(gateway) for gateway in gateways]
        for command, expected in [("resume", "OK"), ("suspend", "AllAccessDisabled"), ("resume", "OK")]:
            self.admin(f"tenant {command} acme")
            time.sleep(1)
            self.assertEqual({outcome(s3.list_objects_v2, Bucket="data") for s3 in clients}, {expected})
