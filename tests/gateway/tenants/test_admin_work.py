"""The work that a tenant's administrators can cause is bounded, and a low limit on requests only slows their tools (M2)."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from gateway.tenants.costly import OF_TENANTS, PATTERNS, Administered, Call, calls
from gateway.tenants.iam import allow, policy
from gateway.tenants.provider import Flood


def test_each_operation_of_a_tenant_has_its_costliest_input() -> None:
    """Add a new operation to `calls`, with the input that causes the most work."""
    assert {call.operation for call in calls("own", "2027")} == OF_TENANTS


class AdminWork(Administered):
    @pytest.mark.extended
    def test_the_costliest_inputs_embedded(self) -> None:
        self.start()
        self.fill(100)
        self.send_all("own")

    @pytest.mark.extended
    @pytest.mark.sharded
    def test_the_costliest_inputs_clustered(self) -> None:
        self.clustered()
        self.gateway.stop()
        self.start("cairn serve --config new.toml")
        self.fill(100)
        self.send_all("own")

    def test_repeated_and_excess_inputs_are_refused(self) -> None:
        self.start()
        ann = {"kind": "users", "entity": "ann"}
        arn = self.send(Call("createEntity", {"name": "ann"}, path=ann))["arn"]
        self.send(Call("createEntity", {"name": "g"}), kind="groups")
        self.send(Call("checkEntityChange", {"join": ["g"] * 300}, path=ann))
        key = {"description": "ci", "ifMissing": True, "grants": [{"scope": "bucket", "bucket": "data", "access": "read"}]}
        self.send(Call("createKey", key))
        for operation, body, status, words in [
            ("checkBucketSettings", {"documents": {"cors": None, "Cors": None}}, 400, "twice"),
            ("checkBucketSettings", {"documents": {"policy": None, "POLICY": None}, "onlyCompares": True}, 400, "twice"),
            ("checkEntityChange", {"join": ["g"] * 301}, 400, "300 changes"),
            ("changeEntity", {"inline": dict.fromkeys(map(str, range(301)))}, 400, "300 changes"),
            # The malformed policy comes last, and is not parsed.
            ("changeEntity", {"inline": dict.fromkeys("abcd", PATTERNS) | {"e": "{"}}, 409, "65536 bytes"),
            ("createKey", key | {"grants": key["grants"] * 101}, 400, "100 grants"),
        ]:
            self.assertIn(words, self.send(Call(operation, body, path=ann, statuses=(status,)))["message"])

        named = policy(allow("s3:GetObject", "data/*", Principal={"AWS": arn}))
        self.send(Call("setBucketConfig", {"document": named}), kind="policy")
        self.assertEqual(self.send(Call("listBucketHistory"))["items"][0]["settings"], ["policy"])

    @pytest.mark.extended
    def test_a_low_limit_refuses_no_command_and_no_page(self) -> None:
        self.start()
        variables = {"CAIRN_ADMIN_ENDPOINT": f"https://{self.api}", "CAIRN_ADMIN_CA_CERT": "tls.crt"}
        variables["CAIRN_ADMIN_TOKEN"] = self.tokens["noisy"]
        self.noisy.s3.put_object(Bucket="data", Key="file")
        self.admin("tenant set noisy --requests 1")
        rules = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 9}}]}
        (self.directory / "rules").write_text(json.dumps(rules))
        self.output("cairn admin lifecycle set data --rules rules --apply", **variables)
        cookie = self.visit("/admin/sign-in", form={"token": self.tokens["noisy"]})
        # S3 clients use up the limit meanwhile.
        with Flood([self.noisy.url(self.gateway, "file")], pause=0.01) as flood, ThreadPoolExecutor(9) as pool:
            page = pool.submit(self.visit, "/admin/buckets/noisy/data/settings", cookie)
            list(pool.map(lambda command: self.output(f"cairn admin {command}", **variables), ["key list", "bucket list"] * 4))
            page.result()
        self.assertGreater(flood.count(503), 0)
