"""Compares the chart's WAL lookup with the real Barman, on the Python of the plugin's sidecar."""

import gzip
import ssl
from dataclasses import dataclass

from archives import Bucket, hook_directory
from harness import Machine

DIRECTORY = "000000020000000A"


@dataclass(frozen=True)
class Result:
    status: int
    content: bytes | None


class Lookups(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.bucket = Bucket(self)
        self.hook = str(hook_directory(self))
        # The variable for this setting would make the hook step aside.
        self.output(r"mkdir .aws; printf '[default]\nmax_attempts = 1\n' > .aws/config")

    def compare(self, name: str, is_fast: bool, endpoint: str = "", **variables: str) -> Result:
        """Returns the result, which must not depend on the hook."""
        options = self.bucket.options.replace(self.bucket.endpoint, endpoint or self.bucket.endpoint)
        target = self.directory / "target"
        results = []
        for path in ("", self.hook):
            command = f"rm -f target; barman-cloud-wal-restore {options} db {name} target"
            process = self.shell(command, PYTHONPATH=path, PGDATA=self.hook, PYTHONPROFILEIMPORTTIME="1", **variables)
            print(*(line for line in process.stderr.splitlines() if not line.startswith("import time")))
            results.append(Result(process.returncode, target.read_bytes() if target.exists() else None))
        self.assertEqual(results[0], results[1], name)
        self.assertEqual("boto3" not in process.stderr, is_fast, name)
        return results[0]

    def test_the_hook_has_the_results_of_barman(self) -> None:
        segment = f"{DIRECTORY}0000001F"
        for name in (segment, "00000002.history"):
            self.output(f"printf whole > {name}; barman-cloud-wal-archive --gzip {self.bucket.options} db ./{name}")
        for name in (segment, f"{DIRECTORY}00000020"):
            key = f"cairn/db/wals/{DIRECTORY}/{name}.partial.gz"
            self.bucket.store.s3.put_object(Bucket="backups", Key=key, Body=gzip.compress(b"partial"))
        self.assertEqual(self.compare(f"{DIRECTORY}00000021", is_fast=True), Result(1, None))
        self.assertEqual(self.compare("00000003.history", is_fast=True), Result(1, None))
        self.assertEqual(self.compare("00000002.history", is_fast=True), Result(0, b"whole"))
        self.assertEqual(self.compare(f"{DIRECTORY}00000020", is_fast=False), Result(0, b"partial"))
        self.assertEqual(self.compare(segment, is_fast=False), Result(0, b"whole"))
        self.bucket.fails = lambda _: True
        self.assertGreater(self.compare("00000003.history", is_fast=False).status, 1)

    def test_the_hook_trusts_what_boto3_trusts(self) -> None:
        """The CA has no key usage, which Python's own defaults demand."""
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        self.output(
            f"{request} -subj /CN=ca -keyout ca.key -out ca.crt\n"
            f"{request} -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1 -CA ca.crt -CAkey ca.key -keyout key -out crt"
        )
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.directory / "crt", self.directory / "key")
        port = self.bucket.listen(tls)
        for host, variable, is_trusted in [
            ("127.0.0.1", "AWS_CA_BUNDLE", True),
            ("127.0.0.1", "REQUESTS_CA_BUNDLE", True),
            ("127.0.0.1", "SSL_CERT_FILE", False),
            ("localhost", "AWS_CA_BUNDLE", False),
        ]:
            result = self.compare("00000003.history", is_trusted, f"https://{host}:{port}", **{variable: "ca.crt"})
            self.assertEqual(result.status == 1, is_trusted, variable)
