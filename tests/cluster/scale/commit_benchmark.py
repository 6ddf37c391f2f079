"""Measures what a 4 KiB PUT costs the PostgreSQL primary, beside release 0.7.0.

Each release has its own store. Their rounds alternate, so that other work on the machine affects both alike.
"""

import contextlib
import json
import os
import statistics
from dataclasses import dataclass
from pathlib import Path

from harness import BUCKET, KEY, SECRET, ZONES, Cluster, Gateway, Machine, Postgres, eventually
from harness.settings import BINARY, LONG

ROUNDS = 9 if LONG else 3
# The PUTs of a round, for each number of clients.
PUTS = {1: 500, 32: 1500}
CPU_RATIO_MAX = 1.1
TABLE_BYTES = "SELECT pg_total_relation_size('cairn.inline_bodies') + pg_total_relation_size('cairn.current_versions')"
WAL_BYTES = "SELECT pg_current_wal_insert_lsn() - '0/0'"


@dataclass
class Cost:
    cpu_ms: float
    table_bytes: float
    wal_bytes: float


class Subject:
    """A gateway of one release, and a primary that syncs its WAL and waits for one of its standbys, if it has any."""

    def __init__(self, machine: Machine, name: str, binary: Path, standbys: int) -> None:
        self.machine = machine
        self.written = 0
        self.primary = Postgres(machine, f"{name}-primary", fsync="on")
        self.database = self.primary.connection("postgres")
        for number in range(standbys):
            Postgres(machine, f"{name}-standby-{number}", self.primary, is_standby=True)
        if standbys:
            self.sql("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'")
            self.sql("SELECT pg_reload_conf()")
            quorum = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
            eventually("the standbys follow", lambda: int(self.sql(quorum)) == standbys)
        programs = machine.directory / f"{name}-programs"
        programs.mkdir()
        (programs / "cairn").symlink_to(binary)
        path = f"{programs}{os.pathsep}{machine.environment['PATH']}"
        clusters = [Cluster(machine, f"{name}-{zone}") for zone in ZONES]
        self.gateway = Gateway.on(machine, name, self.database, clusters, PATH=path)
        self.gateway.s3.create_bucket(Bucket=BUCKET)
        # Opens the connections and prepares their statements.
        self.put(max(PUTS))

    def sql(self, statement: str) -> str:
        return self.machine.output('psql -XAt "$DATABASE" -c "$SQL"', DATABASE=self.database, SQL=statement)

    def cpu_nanoseconds(self) -> dict[int, int]:
        """The CPU time of each process of the primary."""
        postmaster = self.primary.process.pid
        times = {}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                parent = int((process / "stat").read_text().rpartition(")")[2].split()[1])
                if postmaster in (parent, int(process.name)):
                    times[int(process.name)] = int((process / "schedstat").read_text().split()[0])
        return times

    def put(self, clients: int) -> Cost:
        """Runs a round on new keys, and returns the cost of one PUT."""
        count = PUTS[clients]
        target = f"--endpoint 127.0.0.1:{self.gateway.port} --bucket {BUCKET} --prefix {self.written}/"
        command = f"{os.environ['CAIRN_TEST_LOAD']} {target} --bytes 4096 --objects {count} --connections {clients} put"
        tables = int(self.sql(TABLE_BYTES))
        wal = int(self.sql(WAL_BYTES))
        before = self.cpu_nanoseconds()
        result = json.loads(self.machine.output(command, AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET))
        cpu = sum(after - before.get(process, 0) for process, after in self.cpu_nanoseconds().items())
        self.written += count
        assert result["failed"] == 0, result
        assert int(self.sql("SELECT sum(objects) FROM cairn.usage_deltas")) == self.written
        return Cost(cpu / 1e6 / count, (int(self.sql(TABLE_BYTES)) - tables) / count, (int(self.sql(WAL_BYTES)) - wal) / count)


def median(costs: list[Cost]) -> Cost:
    return Cost(
        statistics.median(cost.cpu_ms for cost in costs),
        statistics.median(cost.table_bytes for cost in costs),
        statistics.median(cost.wal_bytes for cost in costs),
    )


class Benchmark(Machine):
    undo_period = None

    def compare(self, standbys: int) -> None:
        binaries = {"released": Path(os.environ["CAIRN_TEST_RELEASED_BINARY"]), "current": BINARY}
        subjects = {name: Subject(self, name, binary, standbys) for name, binary in binaries.items()}
        ratios = []
        print("\n| Standbys | Clients | Binary | CPU, ms | Tables, bytes | WAL, bytes |")
        for clients in PUTS:
            rounds = [{name: subject.put(clients) for name, subject in subjects.items()} for _ in range(ROUNDS)]
            medians = {name: median([costs[name] for costs in rounds]) for name in subjects}
            for name, cost in medians.items():
                print(f"| {standbys} | {clients} | {name} | {cost.cpu_ms:.3f} | {cost.table_bytes:.0f} | {cost.wal_bytes:.0f} |")
            ratios.append(medians["current"].cpu_ms / medians["released"].cpu_ms)
        self.assertLessEqual(max(ratios), CPU_RATIO_MAX, ratios)

    def test_a_single_server(self) -> None:
        self.compare(standbys=0)

    def test_a_primary_with_standbys(self) -> None:
        self.compare(standbys=2)
