"""On one node with `mode: directories`, a volume is replaced, and the backup is turned on and restored as documented."""

import hashlib
import json
import random
import re
import shutil
import unittest
from typing import Any

import boto3
import images
import release
from commands import NAMESPACE, STATE, get, kubectl, marked_block, run, shell
from harness import CommandError, eventually
from node import Node, directory_of

BUCKET = "backed-up"
# Empty, inline, one chunk and several chunks.
SIZES = [0, 1, 16_384, 16_385, 300_000, 9_000_000]


def documented(block: str, variables: str = "") -> str:
    script = marked_block("operations/kubernetes-backup.md", block)
    return shell(f"cd {STATE}; NAMESPACE={NAMESPACE} CHART={release.CHART} {variables}\n{script}")


def admin(command: str) -> str:
    return kubectl(f"exec cairn-0 -- cairn admin {command}")


def client(key: Any) -> Any:
    """Connects to the current pod."""
    session = boto3.Session(key["accessKeyId"], key["secretAccessKey"], region_name="us-east-1")
    return session.client("s3", endpoint_url=f"http://{get('pod/cairn-0')['status']['podIP']}:9000")


class StoreBackup(unittest.TestCase):
    def write(self, prefix: str) -> dict[str, str]:
        """Returns the digest of each object."""
        s3, bodies = client(self.key), {f"{prefix}/{size}": random.Random(f"{prefix}{size}").randbytes(size) for size in SIZES}
        for name, body in bodies.items():
            s3.put_object(Bucket=BUCKET, Key=name, Body=body)
        return {name: hashlib.sha256(body).hexdigest() for name, body in bodies.items()}

    def read(self) -> dict[str, str]:
        s3 = client(self.key)
        names = [entry["Key"] for entry in s3.list_objects_v2(Bucket=BUCKET)["Contents"]]
        return {name: hashlib.sha256(s3.get_object(Bucket=BUCKET, Key=name)["Body"].read()).hexdigest() for name in names}

    def replace_volume(self, zone: str, objects: dict[str, str]) -> None:
        """The zone's disk fails while the gateway runs."""
        old = directory_of(get(f"pvc/zone-{zone}-cairn-0"))
        shutil.rmtree(old / "store")
        shell(f"ZONE={zone}\n" + marked_block("operations/recover-kubernetes.md", "replace a zone's volume"))
        new = directory_of(get(f"pvc/zone-{zone}-cairn-0"))
        self.assertNotEqual(new, old)
        self.assertEqual(self.read(), objects)
        admin("data-audit start")
        self.assertGreater(sum(file.stat().st_size for file in new.rglob("*")), max(SIZES))

    def test_a_restore_returns_every_object(self) -> None:
        self.key = json.loads(admin("--json key create --whole-tenant"))
        client(self.key).create_bucket(Bucket=BUCKET)
        objects = self.write("before")
        self.replace_volume("gland", objects)
        documented("turn on")
        documented("export the key")
        objects |= self.write("after")
        documented("back up now")
        self.assertIn("is intact", documented("verify"))
        self.assertIn("The backup restores", documented("test the backup"))
        self.write("too-late")

        # Two zones lose everything, so the gateway cannot start.
        node = Node("geneva")
        kubectl("scale statefulset/cairn --replicas=0")
        kubectl("wait --for=delete pod/cairn-0 --timeout=2m")
        for zone in ("gland", "lucerne"):
            shutil.rmtree(directory_of(get(f"pvc/zone-{zone}-cairn-0")) / "store")
        kubectl("scale statefulset/cairn --replicas=1")
        eventually("the gateway has failed", lambda: "needs two zones" in kubectl("logs cairn-0"), 90)
        documented("restore", "FROM=store TO=restored-1")
        documented("check the restore")
        self.assertEqual(self.read(), objects)
        review = re.search(r"cairn admin (catalog reviewed[^`\n]*)", admin("catalog status"))
        assert review, "the restored store does not wait for its review"
        admin(review[1])

        # A restart does not repeat the restore, and needs no key.
        objects |= self.write("later")
        kubectl("delete pod cairn-0")
        release.wait_until_ready(is_clustered=False)
        self.assertEqual(self.read(), objects)
        with self.assertRaisesRegex(CommandError, "the store is in the directory restored-1"):
            run("helm", "upgrade", "cairn", release.CHART, "--values", STATE / "values.json")
        self.assertIn("/backup/restored-1 is complete", documented("back up now"))

        documented("delete the old backup", f"FROM=store TOOLS={images.TOOLBOX}")

        def backups() -> set[str]:
            return {path.parent.name for path in node.disk.glob("*/*/manifest-*")}

        eventually("the old backup is gone", lambda: backups() == {"restored-1"}, 60)
