"""Disturbances on three nodes that must not start a failover."""

import contextlib
import os
import signal
import time
from collections.abc import Iterator

import control_plane
import release
from scenario import Scenario, failover_record, primary, timeline

OVERLOAD_SECONDS = 300
OVERLOAD_THREADS = 256


class Stability(Scenario):
    @contextlib.contextmanager
    def without_failover(self) -> Iterator[None]:
        before = timeline(), primary()["metadata"]["uid"]
        yield
        release.wait_until_ready()
        self.assertEqual((timeline(), primary()["metadata"]["uid"]), before)
        self.assertNotIn("fence", failover_record())

    def test_overload(self) -> None:
        with self.without_failover(), self.history("overload", OVERLOAD_THREADS):
            time.sleep(OVERLOAD_SECONDS)

    def test_api_server_outage(self) -> None:
        pid = int(control_plane.API_SERVER_PID.read_text())
        with self.without_failover(), self.under_load("hang the API server"):
            os.kill(pid, signal.SIGSTOP)
            try:
                time.sleep(30)
                self.write()
            finally:
                os.kill(pid, signal.SIGCONT)
