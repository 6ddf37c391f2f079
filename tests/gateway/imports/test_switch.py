"""Applications that are switched in the middle of an import. The suite checks the recorded history for linearizability."""

import hashlib
import itertools
import json
import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from gateway.imports.sources import Importing
from harness import LONG, SEED, SUITE_DIRECTORY, Minio, client

# The value that stands for a deleted key.
ABSENT = 0
DELTA = """
import os, sys, deltalake, pyarrow
options = {"AWS_ENDPOINT_URL": sys.argv[1], "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}
for _ in range(int(sys.argv[2])):
    deltalake.write_deltalake("s3://lake/table", pyarrow.table({"n": range(20_000)}), mode="append", storage_options=options)
print(deltalake.DeltaTable("s3://lake/table", storage_options=options).to_pyarrow_table().num_rows, flush=True)
os._exit(0)  # PyArrow can abort while the interpreter shuts down.
"""


def etag(value: int) -> str:
    return '"' + hashlib.md5(b"%d" % value).hexdigest() + '"'


class History:
    """Records requests in the format of `tests/cluster/lab/continuity.py`."""

    def __init__(self, keys: list[str]) -> None:
        self.ticks, self.values = itertools.count(1), {}
        self.requests: dict[str, list[dict[str, Any]]] = {key: [] for key in keys}

    def read(self, s3: Any, key: str) -> int:
        begun, value = next(self.ticks), ABSENT
        if random.random() < 0.3:
            for item in s3.list_objects_v2(Bucket="data", Prefix=key).get("Contents", []):
                value = self.values[item["ETag"]]
        else:
            try:
                value = int(s3.get_object(Bucket="data", Key=key)["Body"].read())
            except s3.exceptions.NoSuchKey:
                pass
        self.requests[key].append({"kind": "read", "begun": begun, "ended": next(self.ticks), "value": value})
        return value

    def write(self, s3: Any, key: str, expected: int | None = None, deletes: bool = False) -> None:
        begun = next(self.ticks)
        entry = {"kind": "write", "begun": begun, "value": ABSENT if deletes else begun, "expected": expected}
        self.values[etag(begun)] = begun
        self.requests[key].append(entry)
        try:
            if deletes:
                s3.delete_object(Bucket="data", Key=key)
            else:
                condition = {} if expected is None else {"IfMatch": etag(expected)} if expected else {"IfNoneMatch": "*"}
                s3.put_object(Bucket="data", Key=key, Body=b"%d" % begun, **condition)
        except ClientError as error:
            if error.response["Error"]["Code"] not in ["PreconditionFailed", "NoSuchKey"]:
                raise
            entry["kind"] = "refused"
        entry["ended"] = next(self.ticks)


class Switch(Importing):
    def test_concurrent_clients_with_a_crash_and_an_outage(self) -> None:
        random.seed(SEED)
        self.embedded()
        source, keys = Minio(self), [f"key/{number:03}" for number in range(300 if LONG else 120)]
        history, stopped = History(keys), threading.Event()
        source.s3.create_bucket(Bucket="data")
        source.s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        for key in keys:
            history.write(source.s3, key)
        self.admin(f"remote add old --s3 {source.url}")
        self.admin("import start old")
        self.admin("import wait old")
        for key in keys * 2:
            history.write(source.s3, key, deletes=random.random() < 0.2)
        # No client touches this key, and the limit below keeps the job from finishing it.
        source.s3.put_object(Bucket="data", Key="last", Body=bytes(20_000))
        # The job now settles about ten keys per second, and competes with the clients for them.
        self.admin("import start old --bandwidth 60B/s")
        self.admin("import switch old")
        started, seconds = time.monotonic(), 30 if LONG else 8

        def work(s3: Any) -> None:
            while not stopped.is_set():
                # The clients meet on a few keys at a time, so that unsettled keys last until the end.
                key = keys[(int((time.monotonic() - started) / seconds * len(keys)) + random.randrange(3)) * 7 % len(keys)]
                try:
                    seen = history.read(s3, key)
                    if random.random() < 0.5:
                        history.write(s3, key, *random.choice([(None, False), (seen, False), (None, True)]))
                except ClientError as error:
                    assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 503, error
                except BotoCoreError:
                    time.sleep(0.1)

        with ThreadPoolExecutor(4) as pool:
            workers = [pool.submit(work, client(self.url)) for _ in range(4)]
            try:
                time.sleep(seconds / 5)
                self.gateway.kill()
                self.embedded(self.gateway.port)
                time.sleep(seconds / 5)
                source.stop()
                time.sleep(seconds / 5)
                source.start()
                self.assertEqual(self.status("data")["phase"], "switched")
                time.sleep(seconds / 5)
                self.admin("import start old --bandwidth 0")
                self.admin("import wait old")
            finally:
                stopped.set()
            for worker in workers:
                worker.result()
        source.stop()
        recorded = [{"last": history.read(self.s3, key), "requests": history.requests[key]} for key in keys]
        report = {"pauses": {}, "failures": [], "verified": 0, "keys": recorded}
        (SUITE_DIRECTORY / "history.json").write_text(json.dumps(report))

    @pytest.mark.extended
    def test_restic_and_delta_lake(self) -> None:
        self.embedded()
        source = Minio(self)
        source.s3.create_bucket(Bucket="lake")
        (self.directory / "delta.py").write_text(DELTA)
        self.environment["RESTIC_PASSWORD"] = "password"
        python = os.environ["CAIRN_TEST_DELTA_PYTHON"]

        def use(url: str, name: str) -> int:
            self.output(f"mkdir -p files; head -c 20M /dev/urandom >files/{name}; restic -r s3:{url}/backups backup files")
            return int(self.output(f"{python} delta.py {url} 5"))

        def verify() -> None:
            restic = f"restic --no-cache -r s3:{self.url}/backups"
            self.output(f"{restic} check --read-data; rm -rf out; {restic} restore latest --target out; diff -r files out/files")

        self.output(f"restic -r s3:{source.url}/backups init")
        self.assertEqual(use(source.url, "first"), 100_000)
        self.admin(f"remote add old --s3 {source.url}")
        self.admin("import start old --bandwidth 20KiB/s")
        self.assertEqual(use(source.url, "second"), 200_000)
        self.admin("import switch old")
        self.assertEqual(use(self.url, "third"), 300_000)
        verify()
        self.assertEqual(self.status("backups")["phase"], "switched")
        self.output(f"restic -r s3:{self.url}/backups forget --keep-last 1 --prune")
        self.admin("import start old --bandwidth 0")
        self.admin("import wait old")
        source.stop()
        self.assertEqual(use(self.url, "fourth"), 400_000)
        verify()
