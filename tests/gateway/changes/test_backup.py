"""A backup at a remote is encrypted and authenticated, and needs no right to delete (S10). A schedule needs no administrator."""

import json
import os
import random
import subprocess
from typing import Any

import pytest
from harness import BUCKET, Gateway, GatewayTest, Minio, eventually

APPEND_ONLY = {
    "Version": "2012-10-17",
    "Statement": [
        {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetObject", "s3:PutObject"], "Resource": ["arn:aws:s3:::vault*"]}
    ],
}
RETENTION = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
MARKER = b"readable by the remote"


class RemoteBackups(GatewayTest):
    def backup(self, command: str, status: int, *messages: str) -> subprocess.CompletedProcess[str]:
        result = self.shell(f"cairn backup {command}")
        self.assertEqual(result.returncode, status, result.stdout + result.stderr)
        for message in messages:
            self.assertIn(message, result.stdout + result.stderr)
        return result

    def test_a_locked_bucket_keeps_every_generation_and_reveals_nothing(self) -> None:
        minio = Minio(self)
        minio.s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
        minio.s3.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=RETENTION)
        (self.directory / "policy.json").write_text(json.dumps(APPEND_ONLY))
        self.output(
            "mc admin user add minio writer writer-secret && mc admin policy create minio append policy.json"
            " && mc admin policy attach minio append --user writer",
            MC_HOST_minio=minio.address_for_mc(),
        )
        (self.directory / "credentials").write_text("AWS_ACCESS_KEY_ID=writer\r\nAWS_SECRET_ACCESS_KEY=writer-secret\r\n")
        remote = f"s3://vault/cairn/ --s3 {minio.url} --credentials credentials"
        self.serve("cairn serve --data new")
        gateway = self.gateway
        gateway.admin("encryption disable")
        gateway.s3.create_bucket(Bucket=BUCKET)
        objects = {MARKER.decode(): MARKER, "medium": MARKER * 5000, "large": random.Random(1).randbytes(17 << 20)}
        for key, data in objects.items():
            gateway.s3.put_object(Bucket=BUCKET, Key=key, Body=data)
        gateway.admin("master-key export first.key")

        def stored() -> dict[str, Any]:
            return {found["Key"]: found for found in minio.s3.list_objects_v2(Bucket="vault")["Contents"]}

        self.backup(f"--data new create s3://vault --s3 {gateway.endpoint} --credentials credentials", 1, "InvalidAccessKeyId")
        self.backup(f"--data new create s3://{BUCKET}/self --s3 {gateway.endpoint}", 1, "is a bucket of this store")
        self.backup("--data new create s3://vault/cairn", 1, "--s3")
        self.backup(f"--data new schedule {remote}", 0, "is complete", "The next run to s3://vault/cairn starts at")
        for key in stored():
            self.assertNotIn(MARKER, minio.s3.get_object(Bucket="vault", Key=key)["Body"].read(), key)
        self.assertNotIn("writer-secret", gateway.output())
        self.assertEqual(self.shell("grep -r writer-secret new").returncode, 1)

        # After a rotation, each key opens its own generation. The key cannot delete, so nothing is pruned.
        gateway.s3.delete_object(Bucket=BUCKET, Key="medium")
        gateway.admin("master-key rotate")
        self.backup(f"--data new create {remote} --keep 0", 3, "INCOMPLETE", "Copied 0 B")
        gateway.admin("master-key export second.key")
        self.backup(f"--data new create {remote}", 0, "Expired generations still take space", "s3:DeleteObject")
        gateway.stop()
        self.backup(f"list {remote}", 1, "is encrypted", "--master-key-file")
        listed = json.loads(self.backup(f"list {remote} --master-key-file second.key --json", 0).stdout)["items"]
        self.assertEqual([item["generation"] for item in listed], [1, 2, 3])
        self.backup(f"verify {remote} --master-key-file first.key", 1, "needs master key", "--generation")
        self.backup(f"--data restored restore {remote} --master-key-file first.key --generation 1", 0)
        restored = Gateway(self, "restored", "cairn serve --data restored").s3
        self.assertEqual({key: restored.get_object(Bucket=BUCKET, Key=key)["Body"].read() for key in objects}, objects)

        large = max(stored().values(), key=lambda found: found["Size"])["Key"]
        original = minio.s3.get_object(Bucket="vault", Key=large)["Body"].read()
        changed = original[:9_000_000] + bytes([original[9_000_000] ^ 1]) + original[9_000_001:]
        for number, data in enumerate([changed, original[: 32 + 200 * 65552], None]):
            if data:
                minio.s3.put_object(Bucket="vault", Key=large, Body=data)
            else:
                minio.s3.delete_object(Bucket="vault", Key=large)
            named = f"s3://vault/{large} is {'corrupt' if data else 'missing'}"
            self.backup(f"verify {remote} --master-key-file second.key", 1, named)
            self.backup(f"--data refused-{number} restore {remote} --master-key-file second.key", 1, named)


class Unattended(GatewayTest):
    @pytest.mark.extended
    def test_the_gateway_resumes_a_killed_run_and_keeps_to_its_schedule(self) -> None:
        self.embedded()
        self.s3.create_bucket(Bucket=BUCKET)
        self.gateway.put("first")
        self.admin("master-key export key")
        self.output("cairn backup --data new create backup")

        def status() -> Any:
            return json.loads(self.shell("cairn backup --data new status --json").stdout or "{}")

        def has_written(generation: int) -> bool:
            return (found := status()).get("state") == "done" and found["contents"]["generation"] >= generation

        # A FIFO in place of the blob's file blocks the run.
        (fifo,) = (self.directory / "backup/blobs").glob("*/*")
        fifo.unlink()
        os.mkfifo(fifo)
        self.spawn("run", ["cairn", "backup", "--data", "new", "schedule", "backup", "--cron", "* * * * *"])
        eventually("the run has its snapshot", lambda: (found := status()).get("state") == "running" and found["contents"])
        self.gateway.kill()
        fifo.unlink()
        self.embedded()
        self.assertIn("its gateway stopped", self.shell("cairn backup --data new status").stderr)
        eventually("the run is resumed", lambda: has_written(2), 180)
        self.gateway.put("second")
        later = status()["contents"]["generation"] + 1
        eventually("a scheduled run follows", lambda: has_written(later) and status()["contents"]["blobs"] == 2, 180)
        self.output("cairn backup verify backup --master-key-file key --restore-in .")

        # The disk is no longer mounted.
        (self.directory / "backup").rename(self.directory / "unmounted")
        failure = "no longer holds the store's backup"
        eventually("a scheduled run fails", lambda: failure in self.shell("cairn backup --data new status").stderr, 180)
        self.assertFalse((self.directory / "backup").exists())
