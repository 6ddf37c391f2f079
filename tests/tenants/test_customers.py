"""A provider suspends and resumes a customer (M4), and gives a deleted customer's name to another (K4)."""

import csv
import io
import json
import secrets
import time
from collections import Counter

from harness import eventually, http_get
from tenants.iam import Caller, manager, outcome
from tenants.provider import Connection, Provider, Tenant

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

    def suspension(self) -> None:
        acme, other = manager(self.gateway, "acme"), manager(self.gateway, "other")
        acme.s3.put_object(Bucket="data", Key="public/index.html", Body=bytes(PAGE))
        for command in ["bucket config set data website website", "bucket publish data --prefix public/", "bucket show data"]:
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
            found |= {outcome(acme.sts.get_session_token), outcome(outsider.s3.get_object, **public)}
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
        self.assertRegex(self.admin("tenant set-limit acme --requests 1000"), "State +read-only")
        for tenant in ["acme", "other"]:
            self.admin(f"bucket config set data lifecycle lifecycle --tenant {tenant}")
        eventually("lifecycle rules have run", lambda: other.read("old") == "NoSuchKey")
        time.sleep(1)
        self.assertEqual(acme.read("old"), "OK")
        self.admin("tenant resume acme")
        eventually("the rules run again", lambda: acme.read("old") == "NoSuchKey")
        self.admin("tenant suspend acme")
        sample = 'cairn_tenant_suspended{tenant="acme"} 1'
        eventually("the metric shows it", lambda: sample in http_get(f"http://{self.metrics}/metrics/buckets"))
        eventually("storage is metered", lambda: self.used("--tenant acme --bucket data")["byteHours"])
        self.admin("tenant resume acme")

    def error_document(self) -> None:
        """M2: a denial is free, but not the bytes of the page that the owner has chosen for it."""
        self.admin("tenant create site")
        s3 = Caller(self.gateway, self.gateway.admin("key create --whole-tenant --tenant site")).s3
        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="public/index.html", Body=bytes(PAGE))
        self.admin("bucket config set data website website --tenant site")
        self.admin("bucket publish data --prefix public/ --tenant site")
        host = self.gateway.admin("bucket show data --tenant site")["alias"] + ".web.test"
        self.assertEqual({Connection(f"{self.url}/private", Host=host).send() for _ in range(3)}, {(403, PAGE)})

    def reused_name(self) -> None:
        Tenant(self.gateway, "acme").s3.delete_object(Bucket="data", Key="x")
        self.assert_traffic("--tenant acme", Counter(deletes=1))
        self.admin("bucket delete data --tenant acme")
        self.admin(f"key revoke {self.gateway.admin('key list --tenant acme')['items'][0]['accessKeyId']}")
        self.assertEqual(self.as_tenant("bucket list"), "OK")
        self.admin("tenant delete acme")

    def customers(self, script: str) -> None:
        self.start(script)
        self.error_document()
        self.reused_name()
        self.admin("tenant create acme")
        self.assertIn("the tenant of this token was deleted", self.as_tenant("bucket list"))
        self.admin("tenant delete acme")
        self.new_token()
        self.suspension()
        self.assert_traffic("--tenant site", Counter(writes=1, bytesIn=PAGE, bytesOut=3 * PAGE))
        eventually("the counts are saved", lambda: self.traffic("--tenant acme").total())
        rows = csv.DictReader(io.StringIO(self.admin("usage --from yesterday --to now --by tenant --output csv")))
        earlier, present = (row for row in rows if row["tenant"] == "acme")
        self.assertEqual([earlier[name] for name in ["tenant_deleted", "deletes", "writes"]], ["true", "1", "0"])
        self.assertEqual(present["tenant_deleted"], "false")
        self.refused("tenant set-limit acme --bytes 100Mb/s", "bits")

    def test_embedded(self) -> None:
        self.embedded()
        self.customers("cairn serve --data new")

    def test_clustered(self) -> None:
        self.clustered()
        self.customers("cairn serve --config new.toml")

    def test_a_suspension_reaches_all_gateways_within_a_second(self) -> None:
        gateways = self.three_gateways()
        acme = Tenant(self.gateway, "acme")
        clients = [acme.client(gateway) for gateway in gateways]
        for command, expected in [("resume", "OK"), ("suspend", "AllAccessDisabled"), ("resume", "OK")]:
            self.admin(f"tenant {command} acme")
            time.sleep(1)
            self.assertEqual({outcome(s3.list_objects_v2, Bucket="data") for s3 in clients}, {expected})
