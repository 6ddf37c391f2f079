"""The chart's fast WAL lookup, as Python loads it before a stand-in for Barman Cloud. These tests need no cluster."""

import gzip
import subprocess
import sys
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

SEGMENT = "000000020000000A0000001F"
HISTORY = b"1\t0/3000000\tno recovery target specified\n"
EMPTY = (
    '<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'
    "<Name>backups</Name><Prefix>PREFIX</Prefix><IsTruncated>false</IsTruncated></ListBucketResult>"
)


def listing_of(*suffixes: str) -> str:
    return EMPTY.replace("<Name>", "".join(f"<Contents><Key>PREFIX{suffix}</Key></Contents>" for suffix in suffixes) + "<Name>")


class Store(HTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Listing)
        self.body = EMPTY
        self.prefixes: list[str] = []


class Listing(BaseHTTPRequestHandler):
    server: Store

    def do_GET(self) -> None:
        headers = {name: value for name, value in self.headers.items() if name.startswith("x-amz-")}
        request = AWSRequest("GET", f"http://{self.headers['host']}{self.path}", headers)
        request.context["timestamp"] = headers["x-amz-date"]
        signer = S3SigV4Auth(Credentials("id", "secret"), "s3", "us-east-1")
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        self.server.prefixes += parse_qs(urlsplit(self.path).query).get("prefix", [])
        self.send_response_only(200 if self.headers["authorization"].endswith(signature) else 403)
        self.end_headers()
        listing = self.server.body.replace("PREFIX", self.server.prefixes[-1]).encode()
        self.wfile.write(gzip.compress(HISTORY) if self.path == "/backups/a%3Db/db/wals/00000002.history.gz" else listing)


class Lookup(unittest.TestCase):
    def setUp(self) -> None:
        self.store = self.enterContext(Store())
        threading.Thread(target=self.store.serve_forever, args=[0.01]).start()
        self.addCleanup(self.store.shutdown)
        self.data = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.data / "sitecustomize.py").symlink_to(Path(__file__).resolve().parents[3] / "charts/cairn/files/wal_lookup.py")
        (self.data / "standby.signal").touch()
        (self.data / "pg_wal").mkdir()
        (self.data / "barman").mkdir()
        (self.data / "barman/__init__.py").touch()
        (self.data / "barman-3.20.1.dist-info").mkdir()

    def starts_barman(self, arguments: str = f"s3://backups/a=b db {SEGMENT}", command: str = "restore", **more: str) -> bool:
        program = self.data / f"barman-cloud-wal-{command}"
        program.write_text("print('started')")
        options = f"--endpoint-url http://127.0.0.1:{self.store.server_port}/ --cloud-provider aws-s3 {arguments} target"
        key = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
        variables = {"PYTHONPATH": str(self.data), "PGDATA": str(self.data)} | key | more
        result = subprocess.run([sys.executable, program, *options.split()], env=variables, cwd=self.data, capture_output=True)
        self.assertEqual(result.returncode, 0 if result.stdout or (self.data / "target").exists() else 1)
        self.assertNotIn(b"Traceback", result.stderr)
        return result.stdout == b"started\n"

    def test_an_empty_listing_ends_the_command(self) -> None:
        self.assertFalse(self.starts_barman())
        self.assertFalse(self.starts_barman("s3://backups db 00000003.history"))
        self.assertEqual(self.store.prefixes, [f"a=b/db/wals/000000020000000A/{SEGMENT}", "db/wals/00000003.history"])

    def test_any_other_response_starts_barman(self) -> None:
        self.assertTrue(self.starts_barman(AWS_SECRET_ACCESS_KEY="wrong"))
        found = listing_of(".gz")
        for body in (found, EMPTY.replace("false", "true"), EMPTY.replace("backups", "other"), EMPTY[:-5], "<html/>"):
            self.store.body = body
            self.assertTrue(self.starts_barman(), body)

    def test_only_a_history_is_read_from_pg_wal(self) -> None:
        self.store.body = ""
        for name in (SEGMENT, "00000002.history"):
            (self.data / "pg_wal" / name).touch()
            self.assertEqual(self.starts_barman(f"s3://backups db {name}"), name == SEGMENT)

    def test_a_history_is_downloaded(self) -> None:
        self.store.body = listing_of(".gz")
        self.assertTrue(self.starts_barman("s3://backups/corrupt db 00000002.history"))
        self.assertFalse(self.starts_barman("s3://backups/a=b db 00000002.history"))
        self.assertEqual((self.data / "target").read_bytes(), HISTORY)

    def test_a_partial_segment_does_not_replace_a_local_one(self) -> None:
        self.store.body = listing_of(".partial.gz")
        self.assertTrue(self.starts_barman())
        (self.data / "pg_wal" / SEGMENT).touch()
        self.assertFalse(self.starts_barman())
        self.store.body = listing_of(".gz", ".partial.gz")
        self.assertTrue(self.starts_barman())

    def test_unknown_settings_send_no_request(self) -> None:
        self.assertTrue(self.starts_barman(f"s3://backups db --profile=other {SEGMENT}"))
        self.assertTrue(self.starts_barman(AWS_PROFILE="other"))
        self.assertTrue(self.starts_barman(https_proxy=f"http://127.0.0.1:{self.store.server_port}"))
        self.assertEqual(self.store.prefixes, [])

    def test_an_unknown_version_of_barman_handles_everything(self) -> None:
        (self.data / "pg_wal/00000002.history").touch()
        metadata = self.data / "barman-3.20.1.dist-info"
        for name in ("barman-3.21.0.dist-info", "barman-3.200.dist-info", "barman-4.20.1.egg-info", "other"):
            metadata = metadata.rename(self.data / name)
            self.assertTrue(self.starts_barman(), name)
            self.assertTrue(self.starts_barman("s3://backups db 00000002.history"), name)
        self.assertEqual(self.store.prefixes, [])
        metadata.rename(self.data / "barman-3.19.1.egg-info")
        self.assertFalse(self.starts_barman())

    def test_archiving_restoring_and_rewinding_are_left_to_barman(self) -> None:
        self.assertTrue(self.starts_barman(command="archive"))
        (self.data / "recovery.signal").touch()
        self.assertTrue(self.starts_barman())
        for signal in self.data.glob("*.signal"):
            signal.unlink()
        self.assertTrue(self.starts_barman())
