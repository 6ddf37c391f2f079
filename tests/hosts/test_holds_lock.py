"""Patroni's pre_promote script, against a real etcd (P7, P11)."""

import base64
import json
import os
import signal
import ssl
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

SCRIPT = Path(__file__).parents[2] / "packaging/hosts/holds_lock.py"
CLIENT, PEER = (f"127.0.0.1:{port}" for port in os.environ["CAIRN_TEST_PORTS"].split())
KEY = "/service/cairn/leader"
PASSWORD = "a:b c"


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class HoldsLock(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.url = f"http://{CLIENT}"
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def start_etcd(self, *options: str) -> None:
        """Gives geneva the lock."""
        command = [os.environ["CAIRN_TEST_ETCD"], f"--initial-cluster=default=http://{PEER}", *options]
        command += ["--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4"]
        command += [f"--{name}-urls={self.url}" for name in ["listen-client", "advertise-client"]]
        command += [f"--{name}-urls=http://{PEER}" for name in ["listen-peer", "initial-advertise-peer"]]
        self.etcd = self.enterContext(subprocess.Popen(command, cwd=self.directory, stderr=subprocess.DEVNULL))
        self.addCleanup(self.etcd.kill)
        deadline = time.monotonic() + 60
        while True:
            try:
                self.post("kv/put", key=KEY, value="geneva")
                return
            except OSError:
                self.assertLess(time.monotonic(), deadline, "etcd has not started")
                time.sleep(0.1)

    def start_etcd_with_tls(self, *options: str) -> None:
        """The certificates have no common name, which etcd's JSON API rejects if it also needs a password."""
        new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        host = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        for name, signer in [("ca", ""), ("other-ca", ""), ("host", host)]:
            command = f"{new} -subj /O={name} -keyout {name}.key -out {name}.crt {signer}"
            subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)
        self.url = f"https://{CLIENT}"
        self.tls.load_verify_locations(self.directory / "ca.crt")
        self.tls.load_cert_chain(self.directory / "host.crt", self.directory / "host.key")
        self.start_etcd("--cert-file=host.crt", "--key-file=host.key", *options)

    def require_password(self) -> None:
        """The user `reader` has only the rights that the manual asks for."""
        for name in ["root", "reader"]:
            self.post("auth/user/add", name=name, password=PASSWORD)
            self.post("auth/role/add", name=name)
            self.post("auth/user/grant", user=name, role=name)
        prefix = {"permType": "READ", "key": encode("/service/cairn/"), "range_end": encode("/service/cairn0")}
        self.post("auth/role/grant", name="reader", perm=prefix)
        self.post("auth/enable")

    def post(self, path: str, **fields: Any) -> Any:
        body = {name: encode(value) if name in ("key", "value") else value for name, value in fields.items()}
        client = build_opener(ProxyHandler({}), HTTPSHandler(context=self.tls))
        with client.open(f"{self.url}/v3/{path}", json.dumps(body).encode(), 30) as response:
            return json.load(response)

    def start_script(self, member: str, *files: str, user: str = "", log: Any = subprocess.PIPE) -> subprocess.Popen[str]:
        command = [sys.executable, "-IS", SCRIPT, self.url, KEY, member, *files]
        environment = {"ETCDCTL_USER": user} if user else {}
        return self.enterContext(subprocess.Popen(command, cwd=self.directory, env=environment, stderr=log, text=True))

    def may_promote(self, member: str, *files: str, user: str = "") -> bool:
        script = self.start_script(member, *files, user=user)
        self.assertNotIn("Traceback", script.communicate()[1])
        return script.returncode == 0

    def assert_refuses(self, script: subprocess.Popen[str], cause: str) -> None:
        log = script.communicate()[1]
        self.assertEqual(script.returncode, 1, log)
        self.assertIn(cause, log)
        self.assertNotIn("Traceback", log)
        self.assertNotIn(PASSWORD, log)

    def assert_reads_lock(self, *files: str, user: str = "") -> None:
        self.assertTrue(self.may_promote("geneva", *files, user=user))
        self.assert_refuses(self.start_script("gland", *files, user=user), "geneva holds the leader lock")

    def test_etcd_with_a_password(self) -> None:
        self.start_etcd()
        # The script gets its password before etcd requires one.
        self.assert_reads_lock(user=f"reader:{PASSWORD}")
        self.require_password()
        self.assert_reads_lock(user=f"reader:{PASSWORD}")
        for user in ["", "reader", "reader:", f"raeder:{PASSWORD}", f"reader:{PASSWORD}!"]:
            self.assert_refuses(self.start_script("geneva", user=user), "ETCDCTL_USER")

    def test_etcd_with_tls(self) -> None:
        self.start_etcd_with_tls()
        self.assert_reads_lock("ca.crt")
        self.assert_refuses(self.start_script("geneva", "other-ca.crt"), "certificate verify failed")
        self.assert_refuses(self.start_script("geneva", "missing.crt"), "missing.crt")
        self.assert_refuses(self.start_script("geneva", "ca.crt", "host.crt"), "Usage")

    def test_etcd_with_a_client_certificate_and_then_also_a_password(self) -> None:
        self.start_etcd_with_tls("--client-cert-auth", "--trusted-ca-file=ca.crt")
        self.assert_reads_lock("ca.crt", "host.crt", "host.key")
        self.require_password()
        self.assert_reads_lock("ca.crt", "host.crt", "host.key", user=f"reader:{PASSWORD}")

    def test_one_etcd_member_of_several_is_enough(self) -> None:
        self.start_etcd()
        # The peer port responds with an error.
        self.url = f"http://{PEER},{self.url}/"
        self.assert_reads_lock()

    def test_a_silent_etcd_refuses_unless_it_returns_in_time(self) -> None:
        self.start_etcd()
        self.etcd.send_signal(signal.SIGSTOP)
        self.assert_refuses(self.start_script("geneva"), "timed out")
        self.etcd.kill()
        self.etcd.wait()
        script = self.start_script("geneva")
        self.assertIn("refused", script.stderr.readline())
        # On a busy machine, etcd can take longer to start than the script retries.
        script.send_signal(signal.SIGSTOP)
        self.addCleanup(script.kill)
        self.start_etcd()
        script.send_signal(signal.SIGCONT)
        self.assertEqual(script.wait(), 0)

    def test_a_broken_log_changes_no_decision(self) -> None:
        self.start_etcd()
        self.post("kv/put", key="/service/cairn/members/gland", value=json.dumps({"api_url": f"http://{PEER}/patroni"}))
        with open("/dev/full", "w") as full:
            self.assertEqual([self.start_script(member, log=full).wait() for member in ["geneva", "gland"]], [0, 1])

    def test_a_member_is_refused_if_its_key_was_released_or_a_standby_is_ahead(self) -> None:
        self.start_etcd()
        lease = self.post("lease/grant", TTL="600")["ID"]
        self.post("kv/put", key=KEY, value="gland", lease=lease)
        self.assertEqual([self.may_promote("gland"), self.may_promote("geneva")], [True, False])
        self.post("kv/deleterange", key=KEY)
        self.assertEqual(self.post("lease/keepalive", ID=lease)["result"]["TTL"], "600")
        self.assertFalse(self.may_promote("gland"))
        self.post("kv/put", key=KEY, value="geneva")
        self.assertEqual([self.may_promote("gland"), self.may_promote("geneva")], [False, True])
        self.check_positions()

    def check_positions(self) -> None:
        """geneva holds the lock, and lucerne was the primary. Files stand for Patroni's REST API."""

        def report(member: str, timeline: int, received: int) -> None:
            status = {"timeline": timeline, "xlog": {"received_location": received, "replayed_location": 50}}
            file = self.directory / member
            file.write_text(json.dumps(status))
            self.post("kv/put", key=f"/service/cairn/members/{member}", value=json.dumps({"api_url": file.as_uri()}))

        self.post("kv/put", key="/service/cairn/sync", value=json.dumps({"leader": "lucerne", "sync_standby": "geneva"}))
        report("geneva", 2, 100)
        report("lucerne", 2, 900)
        for timeline, received, is_allowed in [(2, 100, True), (1, 200, True), (2, 101, False)]:
            report("gland", timeline, received)
            self.assertEqual(self.may_promote("geneva"), is_allowed, (timeline, received))
        self.post("kv/put", key="/service/cairn/config", value=json.dumps({"pause": True}))
        self.assertTrue(self.may_promote("geneva"))
