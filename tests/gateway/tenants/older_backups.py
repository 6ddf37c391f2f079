"""Writes the backups in tests/fixtures/backups. tests/fixtures/README.md says how to run this file."""

import json
import secrets
from pathlib import Path

from gateway.tenants.test_manifests import APPLY, bucket
from harness import BUCKET, GatewayTest

FIXTURES = Path(__file__).parents[2] / "fixtures"
OF_OPERATOR = "Kubernetes shop/photos (1234), user web"
OF_COSI = "COSI shop/photos (ba-1)"
OF_MANIFEST = "Manifest (photos), user app"
TYPED_BY_ADMINISTRATOR = "Manifest (photos), user intruder"
TYPED_BY_TENANT = "Kubernetes shop/photos (1234), user intruder"


class Freeze(GatewayTest):
    undo_period = None

    def freeze(self, name: str) -> None:
        archive = FIXTURES / f"backups/{name}.tar.xz"
        assert not archive.exists(), "a released fixture must not change"
        self.gateway.admin("master-key export exported-key")
        self.output("cairn backup --data new create backup")
        self.output(f"tar --create --xz --sort=name --owner=0 --group=0 --numeric-owner --file {archive} backup exported-key")

    def test_format_1(self) -> None:
        self.output(f"tar --extract --no-same-owner --file {FIXTURES}/format-1/embedded.tar.xz && mv data new")
        self.embedded()
        self.freeze("format-1")

    def test_format_5(self) -> None:
        address = self.free_address()
        self.output(
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=cairn"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:false"
            f"; umask 077; echo ci@shop {secrets.token_hex(32)} > tokens"
        )
        files = "--admin-api-token-file tokens --admin-api-tls-cert cert.pem --admin-api-tls-key key.pem"
        self.serve(f"cairn serve --data new --admin-api-listen {address} {files}")
        self.gateway.s3.create_bucket(Bucket=BUCKET)
        self.gateway.put("kept")
        (self.directory / "bucket.yaml").write_text(json.dumps(bucket(namespace="shop", users={"app": {}})))
        self.admin(APPLY)
        create = "key create --tenant shop --bucket photos --description"
        for description in [OF_OPERATOR, OF_COSI, TYPED_BY_ADMINISTRATOR]:
            self.admin(f"{create} '{description}'")
        as_tenant = f"cairn admin --admin-endpoint https://{address} --ca-cert cert.pem --token-file tokens"
        self.output(f"{as_tenant} {create} '{TYPED_BY_TENANT}'")
        self.freeze("format-5")
