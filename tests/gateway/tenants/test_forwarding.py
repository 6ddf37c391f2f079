"""A forwarding header from a peer that is not a trusted proxy hides the client's address, and gives the client nothing (A8)."""

from typing import Any

from gateway.tenants.iam import Caller, allow, deny, manager, outcome, policy
from gateway.tenants.provider import Connection, Provider

READ = "s3:GetObject"
HEADERS = {
    "X-Forwarded-For": "127.0.0.1",
    "X-Forwarded-Proto": "https",
    "Forwarded": "for=127.0.0.1",
    "X-Real-IP": "127.0.0.1",
    "Via": "1.1 proxy",
}
# Each condition, and whether it holds for a client on loopback.
CONDITIONS = [
    ("IpAddress", "127.0.0.0/8", True),
    ("IpAddressIfExists", "192.0.2.0/24", False),
    ("NotIpAddress", "192.0.2.0/24", True),
    ("NotIpAddress", "127.0.0.0/8", False),
    ("ForAllValues:IpAddress", "192.0.2.0/24", False),
    ("StringNotLike", "192.*", True),
    ("StringEquals", "192.0.2.1", False),
    ("Null", "true", False),
    ("Null", "false", True),
]


def forwarded(client: Any) -> Any:
    client.meta.events.register("before-send", lambda request, **_: request.headers.update({"X-Real-IP": "192.0.2.1"}))
    return client


class Forwarding(Provider):
    def setUp(self) -> None:
        super().setUp()
        self.embedded()

    def test_a_bucket_policy_fails_closed(self) -> None:
        self.s3.create_bucket(Bucket="data")
        self.s3.put_object(Bucket="data", Key="file")
        everyone = allow(READ, "data/*", Principal="*")

        def statuses(*statements: dict[str, Any]) -> tuple[int, set[int]]:
            """The status of a direct request, and those of forwarded ones."""
            self.s3.put_bucket_policy(Bucket="data", Policy=policy(*statements))
            found = []
            for headers in [{}, *({name: value} for name, value in HEADERS.items())]:
                connection = Connection(f"{self.gateway.endpoint}/data/file", **headers)
                found.append(connection.send()[0])
                connection.connection.close()
            return found[0], set(found[1:])

        self.assertEqual(statuses(everyone), (200, {200}))
        for operator, value, holds in CONDITIONS:
            conditional = everyone | {"Condition": {operator: {"aws:SourceIp": value}}}
            self.assertEqual(statuses(conditional), (200 if holds else 403, {403}), conditional)
            self.assertEqual(statuses(everyone, conditional | {"Effect": "Deny"}), (403 if holds else 200, {403}), conditional)
        self.assertEqual(statuses(everyone | {"Condition": {"Bool": {"aws:SecureTransport": "true"}}}), (403, {403}))
        self.gateway.wait_for_log("if 127.0.0.1 is your proxy, list it in --trusted-proxy")

    def test_the_policies_of_keys_users_and_sessions_fail_closed(self) -> None:
        acme = manager(self.gateway, "acme")
        local = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
        elsewhere = {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}
        (self.directory / "key.json").write_text(policy(allow(READ), deny(READ, Condition=elsewhere)))
        key = self.gateway.admin("key create --bucket data --policy key.json --tenant acme")
        role = {"RoleArn": "arn:aws:iam::acme:role/self", "RoleSessionName": "job"}
        session = acme.sts.assume_role(**role, Policy=policy(allow(READ, Condition=local)))["Credentials"]
        acme.iam.create_user(UserName="ann")
        own_keys = allow("iam:ListAccessKeys", "arn:aws:iam::*:user/${aws:username}", Condition=local)
        acme.iam.put_user_policy(UserName="ann", PolicyName="own", PolicyDocument=policy(allow(READ, Condition=local), own_keys))
        user = Caller(self.gateway, acme.iam.create_access_key(UserName="ann")["AccessKey"])
        for caller in [Caller(self.gateway, key), Caller(self.gateway, session), user]:
            self.assertEqual(caller.read(), "OK")
            forwarded(caller.s3)
            self.assertEqual(caller.read(), "AccessDenied")
        self.assertEqual(outcome(user.iam.list_access_keys), "OK")
        self.assertEqual(outcome(forwarded(user.iam).list_access_keys), "AccessDenied")
