"""Runs this directory's tests in threads, because they mostly wait for background jobs."""

import os
import queue
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3

THREADS = 4


class Parallel(unittest.TestSuite):
    def run(self, result: Any, debug: bool = False) -> Any:
        ports, free, lock = os.environ["CAIRN_TEST_PORTS"].split(), queue.SimpleQueue(), threading.Lock()
        for thread in range(THREADS):
            free.put(ports[thread::THREADS])
        # boto3 initializes its default session without a lock.
        boto3.client("s3", region_name="us-east-1", aws_access_key_id="unused", aws_secret_access_key="unused")

        def run_one(test: Any) -> None:
            own, began, test.own_ports = unittest.TestResult(), time.monotonic(), free.get()
            test.run(own)
            free.put(test.own_ports)
            verdict = "skipped" if own.skipped else "ok" if own.wasSuccessful() else "FAIL"
            with lock:
                print(f"{test.id()} ... {verdict} ({time.monotonic() - began:.0f} s)", file=sys.stderr)
                result.testsRun += 1
                for outcome in ["errors", "failures", "skipped"]:
                    getattr(result, outcome).extend(getattr(own, outcome))

        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(run_one, self))
        return result


def load_tests(loader: unittest.TestLoader, *_: Any) -> unittest.TestSuite:
    modules = [loader.loadTestsFromModule(__import__(path.stem)) for path in sorted(Path(__file__).parent.glob("test_*.py"))]
    return Parallel(test for module in modules for case in module for test in case)
