"""Patroni's pre_promote script, against a real etcd (P7, P11). `tests/cluster/elections` runs it under real Patroni members."""

import base64
import json
import os
import signal
import ssl
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from harness import eventually

SCRIPT = Path(__file__).parents[3] / "packaging/hosts/holds_lock.py"
CLIENT, PEER = (f"127.0.0.1:{port}" for port in os.environ["CAIRN_TEST_PORTS"].split())
KEY = "/service/cairn/leader"
PASSWORD = "a:b c"
# The script waits for proof for Patroni's `ttl`. The long one outlasts any delay of a busy machine.
STRICT = {"synchronous_mode": "quorum", "synchronous_mode_strict": True, "ttl": 600}
SHORT_TTL = {"ttl": 1}


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def standby(timeline: int | None, received: int, replayed: int | None = None, **more: Any) -> dict[str, Any]:
    """A response of Patroni's REST API."""
    return {"timeline": timeline, "xlog": {"received_location": received, "replayed_location": replayed or received}, **more}


def streaming(timeline: int | None, received: int, replayed: int | None = None, **more: Any) -> dict[str, Any]:
    return standby(timeline, received, replayed, replication_state="streaming", **more)


class HoldsLock(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.url = f"http://{CLIENT}"
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.options: list[str] = []

    def start_etcd(self, *options: str) -> None:
        """Gives geneva the lock."""
        command = [os.environ["CAIRN_TEST_ETCD"], f"--initial-cluster=default=http://{PEER}", *options]
        command += ["--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4"]
        command += [f"--{name}-urls={self.url}" for name in ["listen-client", "advertise-client"]]
        command += [f"--{name}-urls=http://{PEER}" for name in ["listen-peer", "initial-advertise-peer"]]
        self.etcd = self.enterContext(subprocess.Popen(command, cwd=self.directory, stderr=subprocess.DEVNULL))
        self.addCleanup(self.etcd.kill)

        def takes_write() -> bool:
            try:
                self.post("kv/put", key=KEY, value="geneva")
            except OSError:
                return False
            return True

        eventually("etcd has started", takes_write, 60, interval_max=0.1)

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

    def put(self, name: str, document: dict[str, Any]) -> None:
        self.post("kv/put", key=f"/service/cairn/{name}", value=json.dumps(document))

    def report(self, member: str, status: Any, **member_key: Any) -> None:
        """A file stands for the member's REST API."""
        draft = self.directory / "draft"
        draft.write_text(json.dumps(status))
        self.put(f"members/{member}", {"api_url": draft.replace(self.directory / member).as_uri(), **member_key})

    def start_election(self) -> None:
        """geneva holds the lock in a strict cluster, and lucerne was the primary."""
        self.start_etcd()
        self.put("config", STRICT)
        self.put("sync", {"leader": "lucerne", "sync_standby": "geneva,gland"})
        self.put("status", {"retain_slots": ["geneva", "gland", "lucerne"]})
        self.report("geneva", standby(2, 100))

    def assert_no_proof(self, cause: str = "") -> None:
        """On a busy machine, the script can give up before it has a response. It then names another cause."""
        self.put("config", STRICT | SHORT_TTL)
        for _ in range(30):
            script = self.start_script("geneva")
            log = script.communicate()[1]
            self.assertEqual(script.returncode, 1, log)
            self.assertNotIn("Traceback", log)
            if cause in log:
                break
        self.assertIn(cause, log)
        self.put("config", STRICT)

    def start_script(self, member: str, *files: str, user: str = "", log: Any = subprocess.PIPE) -> subprocess.Popen[str]:
        command = [sys.executable, "-IS", SCRIPT, *self.options, self.url, KEY, member, *files]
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

    def test_a_member_is_refused_if_its_key_was_released(self) -> None:
        self.start_etcd()
        lease = self.post("lease/grant", TTL="600")["ID"]
        self.post("kv/put", key=KEY, value="gland", lease=lease)
        self.assertEqual([self.may_promote("gland"), self.may_promote("geneva")], [True, False])
        self.post("kv/deleterange", key=KEY)
        self.assertEqual(self.post("lease/keepalive", ID=lease)["result"]["TTL"], "600")
        self.assertFalse(self.may_promote("gland"))
        self.post("kv/put", key=KEY, value="geneva")
        self.assertEqual([self.may_promote("gland"), self.may_promote("geneva")], [False, True])

    def test_a_final_position_that_is_no_higher_is_proof(self) -> None:
        self.start_election()
        primary = {"timeline": 2, "xlog": {"location": 100}}
        for status in [streaming(2, 100), streaming(1, 200), standby(2, 64, 90), primary]:
            self.report("gland", status)
            self.assertTrue(self.may_promote("geneva"), status)
        self.report("gland", standby(2, 100), receive_lsn=100, xlog_location=100)
        self.assertTrue(self.may_promote("geneva"))
        # Two servers lack the old primary's last WAL, so it was never acknowledged.
        self.report("lucerne", standby(2, 900))
        self.assertTrue(self.may_promote("geneva"))

    def test_nothing_else_is_proof(self) -> None:
        self.start_election()
        self.assert_no_proof("no other member runs")
        for status, cause in [
            (streaming(2, 101), "gland has more WAL"),
            (streaming(3, 90), "gland has more WAL"),
            (streaming(1, 200, 50), "gland may still be replaying"),
            (streaming(2, 100, database_system_identifier="7"), "gland belongs to another cluster"),
            (streaming(None, 100), "gland reports no WAL position"),
            ({"state": "stopped"}, "gland reports no WAL position (stopped)"),
        ]:
            self.report("gland", status)
            self.assert_no_proof(cause)
        # The key is from before the standby's restart.
        self.report("gland", standby(2, 90), receive_lsn=100, xlog_location=100)
        self.assert_no_proof("gland may still be replaying")
        self.report("gland", streaming(2, 100))
        self.report("geneva", {"state": "starting"})
        self.assert_no_proof("it reports no WAL position (starting)")

    def test_four_members_need_two_proofs(self) -> None:
        self.start_election()
        self.report("gland", streaming(2, 100))
        self.report("zurich", streaming(2, 101))
        self.assert_no_proof("zurich has more WAL")
        self.report("zurich", streaming(2, 100))
        self.assertTrue(self.may_promote("geneva"))

    def test_a_silent_member_delays_no_proof_and_the_loss_of_the_lock_ends_the_wait(self) -> None:
        self.start_election()
        # Opening a pipe that has no writer blocks without a timeout.
        os.mkfifo(pipe := self.directory / "pipe")
        self.put("members/lucerne", {"api_url": pipe.as_uri()})
        script = self.start_script("geneva")
        self.assertRaises(subprocess.TimeoutExpired, script.wait, 1)
        self.post("kv/put", key=KEY, value="gland")
        self.assert_refuses(script, "gland holds the leader lock")
        script = self.start_script("gland")
        self.report("gland", standby(2, 100))
        self.report("geneva", streaming(2, 100))
        self.assertEqual(script.wait(), 0)

    def test_a_server_whose_commits_need_no_second_one_is_promoted_alone(self) -> None:
        self.start_election()
        for sync in [{}, {"leader": "geneva", "sync_standby": None}]:
            self.put("sync", sync)
            self.assertTrue(self.may_promote("geneva"), sync)
        # lucerne's key and its place in the quorum have gone, but not its slot.
        self.put("sync", {"leader": "gland", "sync_standby": "geneva"})
        self.assert_no_proof()
        self.put("status", {"retain_slots": ["geneva", "gland"]})
        self.assertTrue(self.may_promote("geneva"))

    def test_without_strict_replication_only_a_standby_that_is_ahead_refuses(self) -> None:
        self.start_election()
        self.put("config", STRICT | {"synchronous_mode_strict": False})
        self.report("lucerne", standby(2, 900))
        for status, is_allowed in [({}, True), (standby(2, 100), True), (standby(1, 200), True), (standby(2, 101), False)]:
            self.report("gland", status)
            self.assertEqual(self.may_promote("geneva"), is_allowed, status)
        self.put("config", STRICT | {"pause": True})
        self.assertTrue(self.may_promote("geneva"))

    def test_the_gate_decides_while_its_record_exists(self) -> None:
        self.start_etcd()
        binary = self.directory / "cairn"
        gate = self.options = ["--gate", str(binary), "patroni.yml"]
        self.assertTrue(self.may_promote("geneva"))
        self.put("cairn-approval", {})
        self.put("config", {"pause": True})
        self.assert_refuses(self.start_script("geneva"), f"Check {binary}")
        self.options = []
        self.assert_refuses(self.start_script("geneva"), "lacks --gate")
        self.options = gate
        binary.touch(0o755)
        binary.write_text('#!/bin/sh\necho "$@" >&2\nexit 1\n')
        self.assert_refuses(self.start_script("geneva"), "promotion-gate approve patroni.yml")
        binary.write_text("#!/bin/sh\n")
        self.assertEqual([self.may_promote("geneva"), self.may_promote("gland")], [True, False])
