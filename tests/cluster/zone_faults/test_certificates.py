"""A PostgreSQL certificate that libpq accepts works without a CA. With one it works, or is refused with the remedy."""

import json
import os
from typing import Any

import pytest
from harness import ZONES, Machine, Postgres
from harness.postgres import account

REQUEST = "openssl req -new -nodes -subj /CN=localhost -keyout server.key"
SIGNED = f"""openssl req -x509 -nodes -subj /CN=authority -keyout root.key -out root.crt
{REQUEST} -out server.csr
openssl x509 -req -in server.csr -CA root.crt -CAkey root.key -CAcreateserial -out server.crt"""


@pytest.mark.extended
class Certificates(Machine):
    def finding(self, commands: str, ca: str = 'ca = "root.crt"') -> Any:
        """The doctor's finding on a server that accepts only TLS, and whose certificate these commands create."""
        self.output(commands)
        if user := account():
            os.chown(self.directory / "server.key", user["user"], user["group"])
        files = {"ssl_cert_file": str(self.directory / "server.crt"), "ssl_key_file": str(self.directory / "server.key")}
        (self.directory / "hba").write_text("local all all trust\nhostssl all all all trust\n")
        server = Postgres(self, "postgres", ssl="on", hba_file=str(self.directory / "hba"), **files)
        connection = f"host=localhost port={server.port} user=postgres dbname=postgres"
        self.output(f"psql '{connection} sslmode=verify-full sslrootcert=root.crt' -c SELECT")
        text = f'data = "data"\nmaster_key_file = "{self.master_key}"\n'
        text += f'[postgresql]\nconnection = "{connection}"\n{ca}\nreplication = "waived"\n'
        text += "".join(f'[[zones]]\nname = "{zone}"\nmasters = ["{self.free_address()}.{self.free_port()}"]\n' for zone in ZONES)
        (self.directory / "cairn.toml").write_text(text)
        report = json.loads(self.shell(f"cairn doctor --json --config cairn.toml --listen {self.free_address()}").stdout)
        return next(finding for finding in report["findings"] if finding["check"] == "database")

    def assert_explained(self, commands: str) -> None:
        finding = self.finding(commands)
        self.assertEqual(finding["level"], "problem")
        self.assertRegex(finding["found"], "needs a subjectAltName .* CA:FALSE")

    def test_the_self_signed_certificate_of_the_postgresql_manual(self) -> None:
        self.assert_explained(f"{REQUEST} -x509 -out server.crt; cp server.crt root.crt")

    def test_a_signed_certificate_without_extensions(self) -> None:
        self.assert_explained(SIGNED)

    def test_a_certificate_with_only_a_common_name(self) -> None:
        self.assert_explained(f"echo basicConstraints=CA:FALSE > extensions\n{SIGNED} -extfile extensions")

    def test_without_a_ca_the_gateway_encrypts_with_any_certificate(self) -> None:
        self.assertIn("accepts writes", self.finding(SIGNED, ca="")["found"])

    def test_the_remedy_works(self) -> None:
        extensions = "-addext basicConstraints=critical,CA:FALSE -addext subjectAltName=DNS:localhost"
        finding = self.finding(f"{REQUEST} -x509 {extensions} -out server.crt; cp server.crt root.crt")
        self.assertIn("accepts writes", finding["found"])
