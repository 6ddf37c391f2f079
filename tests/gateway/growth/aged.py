"""A clustered store with many tenants, which SQL copies from one that the gateway has created.

The copy replaces identifiers in the text of the rows, so it needs no list of tables and parses no record. A secret is bound to
its access key ID, so only the keys of onboarded tenants can sign requests.
"""

import hashlib
import http.client
import json
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

from gateway.growth.delay import Delay
from harness import BUCKET, SECRET, ZONES, Cluster, Gateway, Postgres, Sandbox, client

# The template's IDs start here, so that they match no other bytes. Those of all copies have the same length in each encoding.
FIRST_ID = 4096 * 500_000_003
ID_STRIDE = 1 << 20
TENANTS_MAX = 1_000_000
RULES = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 9}}]}
GRANTS = [{"scope": "tenant", "access": "administer"}]


def tenant_name(number: int) -> str:
    return f"tenant-{number:06}"


def key_of(tenant: str) -> str:
    return f"key-of-{tenant}"


def policy(account: str) -> str:
    principal = {"AWS": f"arn:aws:iam::{account}:root"}
    statement = {"Effect": "Allow", "Principal": principal, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def spellings(number: int) -> list[str]:
    """An ID as COPY prints it in a key, in a record, in the name of a setting and in a column."""
    varint = bytes(number >> shift & 127 | (128 if number >> shift > 127 else 0) for shift in range(0, number.bit_length(), 7))
    return [f"{number:016x}", varint.hex(), str(number).encode().hex(), str(number)]


class AgedStore:
    """Starts with the tenant number 0. If it `is_distant`, `delay.seconds` sets the round trip to PostgreSQL.

    `variables` are those of the gateway, which is a new process after each `grow`.
    """

    def __init__(self, machine: Sandbox, is_distant: bool = False, **variables: str) -> None:
        self.machine = machine
        self.variables: dict[str, Any] = variables
        self.clusters = [Cluster(machine, zone) for zone in ZONES]
        postgres = Postgres(machine, "postgres")
        self.database = postgres.create("cairn")
        self.delay = Delay(machine, postgres.port)
        self.connection = self.database.replace(str(postgres.port), str(self.delay.port)) if is_distant else self.database
        self.tenants = 1
        self.blobs = 0
        self.start()
        self.gateway.s3.create_bucket(Bucket=BUCKET)
        self.sql(f"SELECT setval('numbers', {FIRST_ID})")
        # The pass of each copy is then due.
        self.api("jobs/lifecycle/pause", {})
        self.onboard(tenant_name(0))

    def start(self) -> None:
        self.gateway = Gateway.on(self.machine, "gateway", self.connection, self.clusters, **self.variables)
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        self.machine.output("cairn admin --data gateway zone wait --timeout 180s")

    def sql(self, script: str) -> str:
        (self.machine.directory / "script.sql").write_text(f"SET search_path = cairn;\n{script}")
        return self.machine.output('psql "$DATABASE" -XAtq -v ON_ERROR_STOP=1 -f script.sql', DATABASE=self.database)

    def request(self, method: str, target: str, body: Any = None) -> tuple[int, Any]:
        """Returns the status and the body of the admin API's response."""
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(120)
            connection.sock.connect(str(self.machine.directory / "gateway/admin.sock"))
            connection.request(method, target, None if body is None else json.dumps(body))
            response = connection.getresponse()
            return response.status, json.loads(response.read() or "null")

    def api(self, path: str, body: Any = None) -> Any:
        """Sends a GET, or a POST if there is a body. It must succeed."""
        status, response = self.request("GET" if body is None else "POST", f"/v1/{path}", body)
        assert status < 300, f"{path}: {response}"
        return response

    def onboard(self, tenant: str) -> None:
        """Creates a tenant with a quota, a key, a user, two buckets, their settings, an object, usage and history."""
        self.api("tenants", {"name": tenant})
        self.api(f"tenants/{tenant}/size-quota", {"bytes": 1 << 30})
        credentials = {"accessKeyId": key_of(tenant), "secretAccessKey": SECRET}
        self.api("keys", {"tenant": tenant, "grants": GRANTS, "credentials": credentials})
        self.api(f"iam/users?tenant={tenant}", {"name": "ann"})
        s3 = client(self.gateway.endpoint, key=(key_of(tenant), SECRET))
        for bucket in ["data", "logs"]:
            s3.create_bucket(Bucket=bucket)
        for key in ["kept", "deleted"]:
            s3.put_object(Bucket="data", Key=key, Body=b"x" * 100)
        s3.delete_object(Bucket="data", Key="deleted")
        s3.put_bucket_policy(Bucket="data", Policy=policy("root"))
        s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration=RULES)

    def add_rare_features(self) -> None:
        """Gives the template a notification queue, a KMS key and a bucket in the trash. Call it before `grow`."""
        tenant = tenant_name(0)
        self.api("remotes", {"name": "hook", "webhook": f"http://{self.machine.free_address()}", "allow": [{"tenant": tenant}]})
        events = {"QueueConfigurations": [{"QueueArn": "arn:aws:sqs:::hook", "Events": ["s3:ObjectCreated:*"]}]}
        s3 = client(self.gateway.endpoint, key=(key_of(tenant), SECRET))
        s3.put_bucket_notification_configuration(Bucket="data", NotificationConfiguration=events, SkipDestinationValidation=True)
        self.api("encryption/confirm-backup", {})
        self.api("kms-keys", {"tenant": tenant, "name": "main"})
        s3.create_bucket(Bucket="old")
        self.api(f"buckets/old/trash?tenant={tenant}", {})

    def grow(self, tenants: int, blobs: int = 0) -> None:
        """Raises the number of tenants, and of the default tenant's objects in the zones. The gateway writes those."""
        self.sql(f"SELECT setval('numbers', greatest(nextval('numbers'), {FIRST_ID + ID_STRIDE * TENANTS_MAX}))")
        s3 = self.gateway.s3
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda key: s3.put_object(Bucket=BUCKET, Key=str(key), Body=b"x" * 17_000), range(self.blobs, blobs)))
        self.wait_until_healthy()
        # The gateway saves its usage and history when it stops, and the next one has nothing in its caches.
        assert self.gateway.stop() == 0, self.gateway.output()
        self.copy_template(range(self.tenants, tenants))
        self.tenants = max(self.tenants, tenants)
        self.blobs = max(self.blobs, blobs)
        # Without its position, a daily scan starts at once.
        self.sql("""UPDATE notes SET value = substring(value FOR 8) || convert_to(
            jsonb_set(convert_from(substring(value FROM 9), 'UTF8')::jsonb, '{pruned}', '0')::text, 'UTF8')
            WHERE key = 'history-1'; DELETE FROM notes WHERE key IN ('storage-classes', 'scrub-2'); ANALYZE""")
        self.start()
        self.api("jobs/lifecycle/resume", {})

    def copy_template(self, numbers: range) -> None:
        def keys(table: str) -> list[str]:
            bounds = f"int8send({FIRST_ID}) AND int8send({FIRST_ID + ID_STRIDE})"
            return self.sql(f"SELECT encode(key, 'hex') FROM {table} WHERE key BETWEEN {bounds}").split()

        ids = [int(key, 16) for table in ["tenants", "buckets", "inline_bodies", "queues"] for key in keys(table)]
        account = keys("tenant_accounts")[0][16:]

        def identifiers(number: int) -> list[str]:
            name = tenant_name(number).encode()
            numeric = [text for each in ids for text in spellings(each + number * ID_STRIDE)]
            return [name.hex(), hashlib.sha256(name).hexdigest() if number else account, *numeric]

        originals = identifiers(0)
        pattern = "|".join(originals)
        copies = [identifiers(number) for number in numbers]
        tables = self.sql(
            "SELECT table_name FROM information_schema.columns WHERE table_schema = 'cairn' AND column_name = 'key'"
        )
        select = "\\echo #{0}\nCOPY (SELECT * FROM {0} WHERE encode(key, 'hex') ~ '{1}') TO STDOUT;\n"
        script = []
        for section in self.sql("".join(select.format(table, pattern) for table in tables.split())).split("#")[1:]:
            table, rows = section.split("\n", 1)
            template = re.sub(pattern, lambda found: f"{{{originals.index(found[0])}}}", rows)
            script += [f"COPY {table} FROM STDIN;\n", *(template.format(*copy) for copy in copies), "\\.\n"]
        self.sql("".join(script))
