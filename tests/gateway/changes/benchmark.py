"""Measures 4 KiB PUTs with and without a webhook, and the latency of an event. It asserts all but the timings."""

import json
import os
import statistics
import time

from gateway.changes.receivers import Changing
from harness import eventually, nginx

ROUNDS, OBJECTS = 3, 20_000


class Benchmark(Changing):
    def put(self, bucket: str, prefix: str) -> tuple[float, float]:
        """Returns the rate, and how long the last event takes after the last PUT."""
        options = f"--endpoint {self.url.removeprefix('http://')} --bucket {bucket} --prefix {prefix} --objects {OBJECTS}"
        started = time.monotonic()
        result = json.loads(self.output(f"{os.environ['CAIRN_TEST_LOAD']} {options} --connections 32 put"))
        ended = time.monotonic()
        self.assertEqual((result["requests"], result["failed"]), (OBJECTS, 0), result)
        eventually(
            "the queues are empty", lambda: not any(queue["pending"] for queue in self.queues().values()), interval_max=0.05
        )
        return OBJECTS / (ended - started), time.monotonic() - ended

    def measure(self, mode: str) -> None:
        """The receiver is nginx, because one in Python would take most of the machine."""
        port = self.free_port()
        nginx(self, f"server {{ listen 127.0.0.1:{port}; return 204; }}")
        batches = {"single": 1, "batched": 100}
        self.s3.create_bucket(Bucket="plain")
        for name, events in batches.items():
            self.admin(f"remote add {name} --webhook http://127.0.0.1:{port} --events-per-request {events}")
            self.s3.create_bucket(Bucket=name)
            self.notify(name, name)
        self.put("plain", "warm/")
        rounds = [{name: self.put(name, f"{number}/") for name in ["plain", *batches]} for number in range(ROUNDS)]
        losses = {name: (queue["dropped"], queue.get("error")) for name, queue in self.queues().items()}
        self.assertEqual(losses, dict.fromkeys(batches, (0, None)))
        plain = statistics.median(results["plain"][0] for results in rounds)
        for name, events in batches.items():
            ratio = statistics.median(results[name][0] / results["plain"][0] for results in rounds)
            behind = statistics.median(results[name][1] for results in rounds)
            print(
                f"{mode}, {events} per request: {ratio:.2f} of {plain:.0f} PUT/s; delivered {behind:.1f} s after the last",
                flush=True,
            )

        webhook, latencies = self.webhook("timed"), []
        self.notify("plain", "timed")
        for number in range(100):
            self.s3.put_object(Bucket="plain", Key=str(number), Body=b"x" * 4096)
            acknowledged = time.monotonic()
            eventually("the event has arrived", lambda number=number: len(webhook.records) > number, interval_max=0.001)
            latencies.append(webhook.records[number]["arrived"] - acknowledged)
            time.sleep(number % 10 / 100)
        self.assertEqual([record["s3"]["object"]["key"] for record in webhook.records], [str(number) for number in range(100)])
        print(f"{mode}: median latency {statistics.median(latencies) * 1000:.0f} ms", flush=True)

    def test_embedded(self) -> None:
        self.embedded()
        self.measure("embedded")

    def test_clustered(self) -> None:
        self.clustered()
        self.measure("clustered")
