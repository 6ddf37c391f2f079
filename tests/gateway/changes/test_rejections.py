"""What a destination rejects, renames or delays holds up nothing else (N7, N9)."""

import http.client
import http.server
import json
import threading
from collections.abc import Callable
from typing import Any

from gateway.changes.receivers import EXISTING, Changing, contents, in_days, versioned, versions
from harness import LONG, Machine, Minio, OtherCairn, Source, eventually, serve_http


class Gate:
    """Forwards requests to a destination, unless `refuses` says otherwise. That function can also block."""

    def __init__(self, machine: Machine, destination: Source) -> None:
        self.refuses: Callable[[Any], bool] = lambda request: False
        gate = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def forward(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                if gate.refuses(self):
                    self.send_error(400)
                    return
                connection = http.client.HTTPConnection(destination.url.removeprefix("http://"))
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() != "transfer-encoding":
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.read())
                connection.close()

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

            def log_message(self, *_: Any) -> None:
                pass

        self.url = f"http://127.0.0.1:{serve_http(machine, Handler)}"


class Rejections(Changing):
    def failed(self, bucket: str) -> list[str]:
        return [failure["key"] for failure in self.gateway.admin(f"replication failures {bucket}")["items"]]

    def test_minio(self) -> None:
        self.embedded()
        minio = Minio(self)
        self.what_can_be_delivered(minio)
        self.names(minio)
        self.a_folder_object_among_existing_objects(minio)
        self.a_slow_destination_without_tags(minio)

    def test_cairn(self) -> None:
        self.embedded_with_metrics()
        other = OtherCairn(self)
        self.what_can_be_delivered(other)
        self.denied_keys(other)

        # A disabled rule drains its queue while the destination is down, and catches up later.
        other.stop()
        self.put("late")
        self.replicate("data", "far", "data", Status="Disabled")
        eventually("the queue is empty", lambda: "disabled" in self.admin("replication status"))
        other.start()
        self.replicate("data", "far", "data", **EXISTING)
        self.admin("replication wait data")
        self.assertIn("late", contents(other.s3, "data"))

    def what_can_be_delivered(self, destination: Source) -> None:
        self.pair(destination, ObjectLockEnabledForBucket=True)
        self.put("tab", Metadata={"note": "a\tb"})
        self.put("locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(1))
        self.admin("replication wait data")
        stricter = {"Mode": "COMPLIANCE", "RetainUntilDate": in_days(2)}
        self.s3.put_object_retention(Bucket="data", Key="locked", Retention=stricter, BypassGovernanceRetention=True)
        self.admin("replication wait data")
        self.assertEqual(destination.s3.head_object(Bucket="data", Key="locked")["ObjectLockMode"], "COMPLIANCE")
        self.assertEqual(destination.s3.head_object(Bucket="data", Key="tab")["Metadata"], {"note": "a\tb"})

    def names(self, minio: Source) -> None:
        self.pair(minio, "names")
        first, second = ["report", "logs", "tree/leaf"], ["/report", "logs/today", "tree"]
        for key in first:
            self.put(key, b"first", "names")
        self.admin("replication wait names")
        for key in second:
            self.put(key, b"second", "names")
        self.s3.delete_object(Bucket="names", Key="/report")
        self.refused("replication wait names", "could not be replicated")
        self.assertEqual(sorted(set(self.failed("names"))), second)
        self.assertEqual(contents(minio.s3, "names"), dict.fromkeys(first, b"first"))
        for failure in self.gateway.admin("replication failures names")["items"]:
            self.s3.delete_object(Bucket="names", Key=failure["key"], VersionId=failure["versionId"])
        self.assertEqual(self.gateway.admin("replication wait names")["failed"], 0)

    def a_folder_object_among_existing_objects(self, minio: Source) -> None:
        """A comparison has pages of 1,000 versions."""
        keys = ["a/", *(f"a/{number:04}" for number in range(1100 if LONG else 30))]
        versioned(self.s3, "tree")
        versioned(minio.s3, "tree")
        for key in keys:
            self.put(key, b"", "tree")
        self.replicate("tree", "far", "tree", **EXISTING)
        self.admin("replication wait tree")
        self.assertEqual(sorted(contents(minio.s3, "tree")), keys)

    def a_slow_destination_without_tags(self, minio: Source) -> None:
        gate, is_held, may_continue = Gate(self, minio), threading.Event(), threading.Event()
        self.addCleanup(may_continue.set)

        def refuses(request: Any) -> bool:
            if request.command == "PUT" and "huge" in request.path:
                is_held.set()
                may_continue.wait()
            return "tagging" in request.path or "x-amz-tagging" in request.headers

        gate.refuses = refuses
        versioned(self.s3, "slow")
        versioned(minio.s3, "slow")
        self.admin(f"remote add gate --s3 {gate.url} --allow slow")
        self.replicate("slow", "gate", "slow")
        self.put("huge", bytes(9 << 20), "slow")
        self.assertTrue(is_held.wait(60))
        for number in range(20):
            self.put(f"small-{number}", bucket="slow")
        eventually("the small objects pass the huge one", lambda: len(contents(minio.s3, "slow")) == 20)
        may_continue.set()
        self.put("tagged", bucket="slow", Tagging="a=b")
        self.refused("replication wait slow", "1 version could not be replicated")
        self.admin("remote set gate --omit-tags")
        self.admin("replication compare slow --key tagged")
        self.s3.put_object_tagging(Bucket="slow", Key="huge", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        self.admin("replication wait slow")
        self.assertEqual(versions(minio.s3, "slow"), versions(self.s3, "slow"))

    def denied_keys(self, other: Source) -> None:
        self.pair(other, "mixed")
        self.admin(f"remote add strict --s3 {other.url} --allow mixed --credentials {self.strict_key(other)}")
        self.replicate("mixed", "strict", "mixed")
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::mixed/denied/*"}
        other.s3.put_bucket_policy(Bucket="mixed", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        denied = [f"denied/{number:02}" for number in range(60)]
        for key in [*denied, "report"]:
            self.put(key, b"old", "mixed")
        self.refused("replication wait mixed", "60 versions could not be replicated")
        self.assertEqual((self.failed("mixed"), contents(other.s3, "mixed")), (denied, {"report": b"old"}))
        self.assertEqual(self.s3.head_object(Bucket="mixed", Key=denied[0])["ReplicationStatus"], "FAILED")
        eventually("the alert fires", lambda: self.metric("cairn_replication_failed_changes") == 60)

        # A later version proceeds, and the retry of the older one leaves it current.
        other.s3.delete_bucket_policy(Bucket="mixed")
        self.put(denied[0], b"new", "mixed")
        eventually("the later version arrives", lambda: denied[0] in contents(other.s3, "mixed"))
        self.admin("replication compare mixed")
        self.admin("replication wait mixed")
        self.assertEqual(contents(other.s3, "mixed"), contents(self.s3, "mixed"))
        self.assertEqual(versions(other.s3, "mixed")[denied[0]], [b"new", b"old", b"new"])
        eventually("the alert ends", lambda: self.metric("cairn_replication_failed_changes") == 0)

    def strict_key(self, other: Source) -> str:
        return self.save_key("strict.ini", self.restricted_key(other, "mixed"))
