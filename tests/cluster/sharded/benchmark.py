"""Measures the rate of 4 KiB PUTs with one catalog database and with two, when each primary gets the same CPU time.

The limit is low, so that PostgreSQL is the bottleneck even if the gateway and the clients share two cores with it. The cases
take turns in each round, so that other work on the machine affects them alike.
"""

import contextlib
import itertools
import json
import os
import statistics
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from cluster.sharded.store import Store
from harness import CREDENTIALS, LONG, Postgres, eventually

CPU_CONTROLLER = Path("/sys/fs/cgroup/cpu")
CORES = float(os.environ.get("CAIRN_TEST_PRIMARY_CORES", "0.12"))
# The default period of 100 ms would stall a primary for so long that the clients' latency limits the rate.
PERIOD_MICROSECONDS = 25_000
ROUNDS, SECONDS = (9, 10) if LONG else (5, 5)
CLIENTS = 32


def own_cgroup() -> Path:
    """The cgroup of this process. A container can have it at the root of the mount."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if "cpu" in controllers.split(",") and (directory := CPU_CONTROLLER / path.lstrip("/")).is_dir():
            return directory
    return CPU_CONTROLLER


def move(processes: list[int], cgroup: Path) -> None:
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            (cgroup / "cgroup.procs").write_text(str(process))


class CpuLimit:
    """A cgroup with all processes of a server. The server's sandbox removes it."""

    def __init__(self, server: Postgres) -> None:
        self.cgroup = own_cgroup() / f"cairn-benchmark-{server.process.pid}"
        self.cgroup.mkdir()
        server.machine.addCleanup(eventually, "the cgroup is removed", self.remove)
        (self.cgroup / "cpu.cfs_period_us").write_text(str(PERIOD_MICROSECONDS))
        (self.cgroup / "cpu.cfs_quota_us").write_text(str(round(CORES * PERIOD_MICROSECONDS)))
        # The postmaster comes first, so that a new backend inherits the cgroup.
        move([server.process.pid], self.cgroup)
        move(server.children(), self.cgroup)

    def remove(self) -> bool:
        move([int(process) for process in (self.cgroup / "cgroup.procs").read_text().split()], self.cgroup.parent)
        with contextlib.suppress(OSError):
            self.cgroup.rmdir()
        return not self.cgroup.exists()

    def periods(self) -> tuple[int, int]:
        """In how many periods the server has run, and in how many it has reached the limit."""
        counts = dict(line.split() for line in (self.cgroup / "cpu.stat").read_text().splitlines())
        return int(counts["nr_periods"]), int(counts["nr_throttled"])


@dataclass
class Result:
    rate: float
    # For each primary, the share of the periods in which it has reached the limit.
    throttled: list[float]


class Subject:
    """A store with two buckets, which are spread over its databases."""

    def __init__(self, store: Store, databases: int) -> None:
        self.store, self.prefixes, self.written, self.limits = store, itertools.count(), 0, []
        store.serve(databases)
        store.wait_until_healthy()
        if databases == 1:
            self.buckets = ["left", "right"]
            for bucket in self.buckets:
                store.s3.create_bucket(Bucket=bucket)
            store.databases[1].stop()
        else:
            self.buckets = [store.create_bucket("left", 0), store.create_bucket("right", 1)]
        # Opens the connections and prepares their statements.
        self.put(2 * CLIENTS, seconds=2)
        self.limits = [CpuLimit(server) for server in store.databases[:databases]]

    def put(self, clients: int, seconds: float = SECONDS) -> Result:
        """Writes new keys. Each bucket gets half of the clients."""
        load = f"{os.environ['CAIRN_TEST_LOAD']} put --endpoint 127.0.0.1:{self.store.port} --prefix {next(self.prefixes)}/"
        load += f" --bytes 4096 --connections {clients // 2} --seconds {seconds}"

        def run(bucket: str) -> Any:
            return json.loads(self.store.output(f"{load} --bucket {bucket}", **CREDENTIALS))

        before = [limit.periods() for limit in self.limits]
        with ThreadPoolExecutor() as pool:
            reports = list(pool.map(run, self.buckets))
        after = [limit.periods() for limit in self.limits]
        assert [report["failed"] for report in reports] == [0, 0], reports
        requests = sum(report["requests"] for report in reports)
        self.written += requests
        throttled = [(last[1] - first[1]) / max(last[0] - first[0], 1) for first, last in zip(before, after, strict=True)]
        return Result(requests / max(report["seconds"] for report in reports), throttled)

    def stored(self) -> int:
        return sum(bucket["usage"]["objects"] for bucket in self.store.gateway.admin("bucket list")["items"])


def test_puts_with_one_database_and_with_two() -> None:
    if not os.access(own_cgroup() / "cpu.cfs_quota_us", os.W_OK):
        pytest.skip("not applicable: the CPU limit needs root and cgroup v1")
    with contextlib.closing(Store("one-database")) as one, contextlib.closing(Store("two-databases")) as two:
        subjects = {1: Subject(one, databases=1), 2: Subject(two, databases=2)}
        # A primary commits larger batches for more clients, so one database runs with both numbers of clients.
        cases = [(1, CLIENTS), (1, 2 * CLIENTS), (2, 2 * CLIENTS)]
        results: dict[tuple[int, int], list[Result]] = {case: [] for case in cases}
        for number in range(ROUNDS):
            first = number % len(cases)
            for databases, clients in cases[first:] + cases[:first]:
                results[databases, clients].append(subjects[databases].put(clients))

        print(f"\nEach primary has {CORES} cores. The figures are the medians of {ROUNDS} rounds of {SECONDS} s.")
        print("| Databases | Clients | PUTs/s | Range | Throttled periods of each primary |")
        for (databases, clients), rounds in results.items():
            rates = [result.rate for result in rounds]
            shares = [statistics.median(result.throttled[number] for result in rounds) for number in range(databases)]
            figures = f"{statistics.median(rates):.0f} | {min(rates):.0f} to {max(rates):.0f}"
            print(f"| {databases} | {clients} | {figures} | {', '.join(f'{share:.0%}' for share in shares)} |")
        for baseline, meaning in zip(cases[:2], ["per database", "in total"], strict=True):
            ratios = [both.rate / single.rate for both, single in zip(results[cases[2]], results[baseline], strict=True)]
            print(f"With the same clients {meaning}, two databases reach {statistics.median(ratios):.2f} times the rate of one.")
        for subject in subjects.values():
            assert subject.stored() == subject.written
