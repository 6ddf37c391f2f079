"""`cairn doctor --hardware` beside a gateway, with slow and hung volume servers."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness import BUCKET, eventually

from cluster.many_disks.many import ManyDisks, body

COMMAND = "cairn doctor --config gateway-geneva.toml --hardware"


class HardwareTest(ManyDisks):
    def hardware(self, options: str = "") -> Any:
        return json.loads(self.shell(f"{COMMAND} --json {options}").stdout)["hardware"]

    def leftovers(self) -> list[Path]:
        return [path for zone in self.zones for server in zone.servers for path in server.directory.glob("*-hardware-*")]

    def test_slow_and_hung_servers_are_found_and_nothing_is_left(self) -> None:
        self.start_many(8)
        self.write(16)
        slow, hung = self.zones[0].servers[2:4]
        self.slow_down(slow, 1)

        with self.subTest("two runs at once"), ThreadPoolExecutor() as pool:
            for report in pool.map(self.hardware, ["", ""]):
                states = {disk["name"]: disk["state"] for disk in report["disks"]}
                self.assertEqual((len(states), states[slow.http]), (10, "slow"), report)
                self.assertEqual(set(states.values()), {"good", "slow"}, report)
                self.assertGreater(report["catalogs"][0]["timings"]["commit"]["samples"], 0)
            self.assertEqual(self.leftovers(), [])

        for stop in (signal.SIGINT, signal.SIGKILL):
            with self.subTest(stop.name):
                doctor = self.spawn(f"doctor-{stop.name}", [*COMMAND.split(), "--only", slow.http])
                eventually("the test volume exists", self.leftovers)
                doctor.send_signal(stop)
                self.assertNotEqual(doctor.wait(timeout=120), 0)
                self.assertEqual(bool(self.leftovers()), stop == signal.SIGKILL)

        hung.process.send_signal(signal.SIGSTOP)
        try:
            report = self.hardware("--only geneva")
        finally:
            hung.process.send_signal(signal.SIGCONT)
        self.assertEqual([disk["name"] for disk in report["disks"] if disk["state"] == "failed"], [hung.http], report)
        self.assertEqual(self.leftovers(), [])
        for key in self.keys:
            self.assertTrue(self.gateway.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body(key), key)
