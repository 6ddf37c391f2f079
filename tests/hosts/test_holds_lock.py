"""Patroni's pre_promote script, against a real etcd (P7)."""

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
    def test_a_member_whose_key_was_released_is_refused_although_its_lease_is_valid(self) -> None:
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
        etcd.kill()
        etcd.wait()
        self.assertTrue(may_promote("geneva"))
