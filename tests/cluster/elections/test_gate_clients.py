"""The gate's clients against real etcd and PostgreSQL, without Patroni."""

import json
import os
import subprocess
import time
from typing import Any
from urllib.error import HTTPError

import pytest
from etcd_server import PASSWORD, PREFIX, USER, Etcd, encode
from harness import BINARY, Machine, Postgres, eventually
from harness.postgres import account

pytestmark = pytest.mark.extended

# PostgreSQL's manual creates a certificate in this way. OpenSSL before 3.2 then issues X.509 version 1.
VERSION_1 = """
openssl req -new -nodes -newkey rsa:2048 -keyout server.key -out server.csr -subj /CN=localhost
openssl x509 -req -in server.csr -signkey server.key -out server.crt
"""
SYSTEM = "SELECT system_identifier FROM pg_control_system()"


class GateClients(Machine):
    def configure(self, etcd: Etcd, sslmode: str = "prefer", **etcd3: Any) -> None:
        """Writes the Patroni file of the member geneva."""
        superuser = {"username": "postgres", "sslmode": sslmode}
        config = {"scope": "cairn", "name": "geneva", "postgresql": {"authentication": {"superuser": superuser}}}
        config["etcd3"] = {"hosts": etcd.address, "protocol": etcd.scheme} | etcd3
        (self.directory / "patroni.yml").write_text(json.dumps(config))

    def copy(self, port: int) -> subprocess.CompletedProcess[str]:
        return self.shell(f"cairn promotion-gate run patroni.yml true '--dbname=host=127.0.0.1 port={port}'")

    def test_a_certificate_that_is_not_verified_may_have_any_version(self) -> None:
        self.output(VERSION_1)
        if user := account():
            os.chown(self.directory / "server.key", user["user"], user["group"])
        files = {"ssl_cert_file": str(self.directory / "server.crt"), "ssl_key_file": str(self.directory / "server.key")}
        server, etcd = Postgres(self, "postgres", ssl="on", **files), Etcd(self)
        system = self.output(f"psql -XAt '{server.connection('postgres')}' -c '{SYSTEM}'")
        approved = {"server": "gland", "timeline": 1, "permit": {"only": 1}}
        record = {"system": int(system), "first_timeline": 1, "approved": approved, "excluded": [None, None]}
        etcd.put("cairn-approval", json.dumps(record))
        etcd.put("members/gland", json.dumps({"conn_url": f"postgres://127.0.0.1:{server.port}/postgres"}))
        for sslmode in ["prefer", "require"]:
            self.configure(etcd, sslmode)
            eventually(f"the copy is permitted with {sslmode}", lambda: self.copy(server.port).returncode == 0)

    def test_an_error_names_the_setting_with_which_patroni_trusts_etcd(self) -> None:
        etcd = Etcd(self, tls=True)
        ca, certificate, key = etcd.tls_files
        hosts = etcd.address.replace("127.0.0.1", "localhost")
        self.configure(etcd, hosts=hosts, cacert=ca, cert=certificate, key=key, verify_hostname=False)
        eventually("the setting is named", lambda: "The gate ignores etcd3.verify_hostname" in self.copy(self.free_port()).stderr)

    def test_the_leaders_watcher_compacts_only_old_history(self) -> None:
        etcd = Etcd(self, password=True)
        self.configure(etcd, username=USER, password=PASSWORD)
        etcd.put("leader", "geneva")

        def has_history(key: str, revision: str) -> bool:
            try:
                return bool(etcd.call("kv/range", key=encode(PREFIX + key), revision=revision)["kvs"])
            except HTTPError as error:
                assert "has been compacted" in error.read().decode()
                return False

        def is_compacted() -> bool:
            # A busy machine can make the watcher miss one compaction.
            if int(etcd.get("cairn-compaction")) > yesterday:
                etcd.put("cairn-compaction", str(yesterday))
            return not has_history("leader", old)

        old, yesterday = etcd.row("leader")["mod_revision"], int(time.time()) - 86_400
        self.spawn("watch", [BINARY, "promotion-gate", "watch", "patroni.yml"])
        eventually("the watcher has noted the revision", lambda: etcd.get("cairn-compaction"))
        assert has_history("leader", old)
        eventually("the old history is gone", is_compacted)
        assert etcd.get("leader") == "geneva"
