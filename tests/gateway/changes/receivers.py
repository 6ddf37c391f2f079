"""The webhook and the Kafka broker that receive events, and the configurations that send changes to remotes."""

import base64
import hmac
import http.server
import json
import os
import re
import time
import urllib.request
from collections.abc import Callable
from typing import Any

from harness import GatewayTest, Machine, Minio, Source, eventually, serve_http


class Webhook:
    """Accepts the requests whose signature is valid, unless it is told to answer with another status."""

    def __init__(self, machine: Machine) -> None:
        self.secret, self.status = "", 204
        self.rejects: Callable[[str], bool] = lambda key: False
        self.records: list[dict[str, Any]] = []
        webhook = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
                digest = hmac.digest(base64.b64decode(webhook.secret.removeprefix("whsec_")), signed, "sha256")
                status = webhook.status if self.headers["webhook-signature"] == f"v1,{base64.b64encode(digest).decode()}" else 401
                records = json.loads(body).get("Records", [])
                if any(webhook.rejects(record["s3"]["object"]["key"]) for record in records):
                    status = 400
                if status == 204:
                    webhook.records += [record | {"arrived": time.monotonic()} for record in records]
                self.send_response_only(status)
                self.send_header("Content-Length", "0")
                self.end_headers()

        self.url = f"http://127.0.0.1:{serve_http(machine, Handler)}/events?token=private"


class Kafka:
    """One broker with the topic `events`. Cairn uses its listener with TLS and SCRAM, and the tools use a plain one."""

    def __init__(self, machine: Machine) -> None:
        self.machine, (self.secure, self.plain, controller) = machine, [machine.free_address() for _ in range(3)]
        self.java = f"java -Xmx512m -XX:TieredStopAtLevel=1 -cp '{os.environ['CAIRN_TEST_KAFKA']}/*'"
        machine.output(
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kafka -days 2 -addext subjectAltName=IP:127.0.0.1"
            " -addext basicConstraints=CA:false -keyout kafka.key -out kafka.crt; cat kafka.key kafka.crt > kafka.pem"
            "; echo kafka-password > password"
        )
        settings = f"""process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{controller}
listeners=SASL_SSL://{self.secure},PLAINTEXT://{self.plain},CONTROLLER://{controller}
controller.listener.names=CONTROLLER
listener.security.protocol.map=SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs=kafka
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
auto.create.topics.enable=false
ssl.keystore.type=PEM
ssl.keystore.location=kafka.pem
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
"""
        (machine.directory / "kafka.properties").write_text(settings)
        user = "--add-scram 'SCRAM-SHA-512=[name=cairn,password=kafka-password]'"
        machine.output(f"{self.java} kafka.tools.StorageTool format -t Y2Fpcm4tdGVzdHMtMDAwMQ -c kafka.properties {user}")
        self.start()
        self.tool("TopicCommand --create --topic events --partitions 3")
        self.options = f"--kafka {self.secure} --remote-ca kafka.crt --sasl scram-sha-512 --username cairn --secret-file password"

    def start(self) -> None:
        self.process = self.machine.spawn("kafka", ["sh", "-c", f"exec {self.java} kafka.Kafka kafka.properties"])

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def tool(self, command: str) -> str:
        return self.machine.output(f"{self.java} org.apache.kafka.tools.{command} --bootstrap-server {self.plain}")

    @property
    def records(self) -> list[dict[str, Any]]:
        count = sum(map(int, re.findall(r"^events:\d+:(\d+)$", self.tool("GetOffsetShell --topic events"), re.MULTILINE)))
        options = f"--from-beginning --max-messages {count} --timeout-ms 120000"
        lines = self.tool(f"consumer.ConsoleConsumer --topic events {options}").splitlines()
        return [json.loads(line)["Records"][0] for line in lines if line.startswith("{")]


def replication(remote: str, bucket: str, **rule: Any) -> dict[str, Any]:
    defaults = {"Status": "Enabled", "Priority": 1, "Filter": {"Prefix": ""}, "DeleteMarkerReplication": {"Status": "Enabled"}}
    rules = [defaults | {"Destination": {"Bucket": f"arn:aws:s3:::{bucket}"}} | rule]
    return {"Role": f"arn:aws:iam:::role/{remote}", "Rules": rules}


def versioned(s3: Any, bucket: str, **options: Any) -> None:
    s3.create_bucket(Bucket=bucket, **options)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def contents(s3: Any, bucket: str) -> dict[str, bytes]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    keys = [item["Key"] for page in pages for item in page.get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def versions(s3: Any, bucket: str) -> dict[str, list[bytes]]:
    """The data of each key's versions, oldest first."""
    found: dict[str, list[bytes]] = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for row in page.get("Versions", []):
            data = s3.get_object(Bucket=bucket, Key=row["Key"], VersionId=row["VersionId"])["Body"].read()
            found.setdefault(row["Key"], []).insert(0, data)
    return found


def in_days(days: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + days * 86400))


EXISTING = {"ExistingObjectReplication": {"Status": "Enabled"}}


class Changing(GatewayTest):
    """A test with a gateway whose buckets send their changes to remotes."""

    def webhook(self, name: str, options: str = "") -> Webhook:
        webhook = Webhook(self)
        webhook.secret = self.gateway.admin(f"remote add {name} --webhook '{webhook.url}' {options}")["secret"]
        return webhook

    def notify(self, bucket: str, *remotes: str, events: str = "ObjectCreated:* ObjectRemoved:*") -> None:
        names = [f"s3:{name}" for name in events.split()]
        rules = [{"QueueArn": f"arn:aws:sqs:::{remote}", "Events": names} for remote in remotes]
        self.s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": rules})

    def replicate(self, bucket: str, remote: str, destination: str, **rule: Any) -> None:
        self.s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=replication(remote, destination, **rule))

    def pair(self, destination: Source, bucket: str = "data", **options: Any) -> None:
        """Creates a bucket on both sides, and replicates it through the remote `far`."""
        versioned(self.s3, bucket, **options)
        versioned(destination.s3, bucket, **options)
        if not self.gateway.admin("remote list")["items"]:
            self.admin(f"remote add far --s3 {destination.url} --allow '*'")
        self.replicate(bucket, "far", bucket, **EXISTING)

    def put(self, key: str, data: bytes = b"x", bucket: str = "data", **options: Any) -> str:
        return str(self.s3.put_object(Bucket=bucket, Key=key, Body=data, **options).get("VersionId"))

    def save_key(self, name: str, key: tuple[str, str]) -> str:
        (self.directory / name).touch(0o600)
        (self.directory / name).write_text(f"[default]\naws_access_key_id = {key[0]}\naws_secret_access_key = {key[1]}\n")
        return name

    def restricted_key(self, destination: Source, bucket: str) -> tuple[str, str]:
        """Creates a key at the destination with the policy that Cairn prints."""
        kind = "minio" if isinstance(destination, Minio) else "cairn"
        self.admin(f"replication policy {bucket} --kind {kind} > policy.json")
        if not isinstance(destination, Minio):
            created = self.output(f"cairn admin --data other key create --bucket {bucket} --policy policy.json")
            key_id, secret = re.findall(r"^aws_\w+ = (.*)", created, re.MULTILINE)
            return key_id, secret
        self.environment["MC_HOST_far"] = destination.address_for_mc()
        self.output(
            f"mc admin user add far {bucket} replica-secret;"
            f"mc admin policy create far {bucket} policy.json; mc admin policy attach far {bucket} --user {bucket}"
        )
        return bucket, "replica-secret"

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"http://{self.metrics}/metrics") as page:
            return float(re.findall(rf"^{name} (.*)", page.read().decode(), re.MULTILINE)[0])

    def embedded_with_metrics(self, options: str = "") -> None:
        address = self.free_address()
        self.serve(f"cairn serve --data new --metrics-listen {address} {options}")
        self.metrics = address

    def queues(self, kind: str = "notification") -> dict[str, dict[str, Any]]:
        return {queue["remote"]: queue for queue in self.gateway.admin(f"{kind} status")["items"]}

    def drain(self, *remotes: str) -> None:
        eventually("the events have arrived", lambda: not any(self.queues().get(name, {}).get("pending") for name in remotes))
