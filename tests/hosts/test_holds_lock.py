"""Patroni's pre_promote script, against a real etcd (P7, P11)."""

import base64
import json
import os
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

SCRIPT = Path(__file__).parents[2] / "packaging/hosts/holds_lock.py"
CLIENT, PEER = (f"http://127.0.0.1:{port}" for port in os.environ["CAIRN_TEST_PORTS"].split())
KEY = "/service/cairn/leader"


def post(path: str, **fields: str) -> Any:
    body = {name: base64.b64encode(text.encode()).decode() if name in ("key", "value") else text for name, text in fields.items()}
    with build_opener(ProxyHandler({})).open(f"{CLIENT}/v3/{path}", json.dumps(body).encode(), 30) as response:
        return json.load(response)


def may_promote(member: str) -> bool:
    result = subprocess.run([sys.executable, "-IS", SCRIPT, CLIENT, KEY, member], capture_output=True, text=True)
    assert "Traceback" not in result.stderr, result.stderr
    return result.returncode == 0


class HoldsLock(unittest.TestCase):
    def test_a_member_is_refused_if_its_key_was_released_or_a_standby_is_ahead(self) -> None:
        options = [f"--data-dir={self.enterContext(tempfile.TemporaryDirectory())}", f"--initial-cluster=default={PEER}"]
        options += [f"--{name}-urls={CLIENT}" for name in ["listen-client", "advertise-client"]]
        options += [f"--{name}-urls={PEER}" for name in ["listen-peer", "initial-advertise-peer"]]
        etcd = self.enterContext(subprocess.Popen([os.environ["CAIRN_TEST_ETCD"], *options], stderr=subprocess.DEVNULL))
        self.addCleanup(etcd.kill)
        lease, deadline = None, time.monotonic() + 60
        while not lease:
            try:
                lease = post("lease/grant", TTL="600")["ID"]
            except OSError:
                self.assertLess(time.monotonic(), deadline, "etcd has not started")
                time.sleep(0.1)

        post("kv/put", key=KEY, value="gland", lease=lease)
        self.assertEqual([may_promote("gland"), may_promote("geneva")], [True, False])
        post("kv/deleterange", key=KEY)
        self.assertEqual(post("lease/keepalive", ID=lease)["result"]["TTL"], "600")
        self.assertFalse(may_promote("gland"))
        post("kv/put", key=KEY, value="geneva")
        self.assertEqual([may_promote("gland"), may_promote("geneva")], [False, True])
        self.check_positions()
        etcd.kill()
        etcd.wait()
        self.assertTrue(may_promote("geneva"))
        with open("/dev/full", "w") as full:
            self.assertEqual(subprocess.call([sys.executable, "-IS", SCRIPT, CLIENT, KEY, "geneva"], stderr=full), 0)

    def check_positions(self) -> None:
        """geneva holds the lock, and lucerne was the primary. Files stand for Patroni's REST API."""
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

        def report(member: str, timeline: int, received: int) -> None:
            status = {"timeline": timeline, "xlog": {"received_location": received, "replayed_location": 50}}
            (directory / member).write_text(json.dumps(status))
            post("kv/put", key=f"/service/cairn/members/{member}", value=json.dumps({"api_url": (directory / member).as_uri()}))

        post("kv/put", key="/service/cairn/sync", value=json.dumps({"leader": "lucerne", "sync_standby": "geneva"}))
        report("geneva", 2, 100)
        report("lucerne", 2, 900)
        for timeline, received, is_allowed in [(2, 100, True), (1, 200, True), (2, 101, False)]:
            report("gland", timeline, received)
            self.assertEqual(may_promote("geneva"), is_allowed, (timeline, received))
        post("kv/put", key="/service/cairn/config", value=json.dumps({"pause": True}))
        self.assertTrue(may_promote("geneva"))
