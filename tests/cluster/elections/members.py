"""Three real Patroni members on loopback, with the election settings of the hosts."""

import base64
import contextlib
import functools
import json
import os
import shlex
import shutil
import signal
import subprocess
import textwrap
from collections.abc import Callable, Sequence
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request

from etcd_server import PASSWORD, USER, Etcd
from harness import BINARY, ZONES, Sandbox, eventually
from wal_proxy import WalProxy

ROOT = Path(__file__).parents[3]
PATRONI = Path(os.environ["CAIRN_TEST_PATRONI"])
PROGRAMS = Path(os.environ["CAIRN_TEST_POSTGRES_PROGRAMS"])
# The password of every role, and of Patroni's REST API.
SECRET = "member-secret"
# PostgreSQL refuses to run as root. A user namespace gives it another user ID, and keeps every program readable.
UNPRIVILEGED = ["unshare", "--user", "--map-user=65534", "--map-group=65534"] if os.geteuid() == 0 else []
PARAMETERS = {"shared_buffers": "32MB", "dynamic_shared_memory_type": "mmap", "unix_socket_directories": ""}
# A stalled WAL stream stays connected until the test ends the stall, however slow the machine is.
PARAMETERS |= {"wal_sender_timeout": "20min", "wal_receiver_timeout": "20min"}
BOOTSTRAP_ATTEMPTS = 3
WRAPPED = ["pg_rewind", "pg_basebackup"]


@functools.cache
def hosts_settings() -> dict[str, Any]:
    """The section `bootstrap.dcs` of the hosts' template, without the lines that depend on a cluster."""
    template = (ROOT / "crates/cairn/src/cluster/templates/patroni.yml").read_text()
    lines = template.partition("\n  dcs:\n")[2].partition("\n  initdb:")[0].splitlines()
    section = textwrap.dedent("\n".join(line for line in lines if "{{" not in line and "{%" not in line))
    convert = [PATRONI.with_name("python"), "-c", "import json, sys, yaml; json.dump(yaml.safe_load(sys.stdin), sys.stdout)"]
    return json.loads(subprocess.run(convert, input=section, text=True, stdout=subprocess.PIPE, check=True).stdout)


def send(pids: Sequence[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Member:
    """Patroni and PostgreSQL in one datacentre. Other members and the gateways reach PostgreSQL through `proxy`.

    `config` is Patroni's configuration. `start` and `reload` write it to `config_file`.
    """

    def __init__(self, cluster: PatroniCluster, name: str) -> None:
        self.machine, self.etcd, self.name = cluster.machine, cluster.etcd, name
        self.home = (self.machine.directory / f"patroni-{name}").resolve()
        self.data, self.config_file = self.home / "data", self.home / "patroni.yml"
        self.port, self.api = self.machine.free_port(), self.machine.free_address()
        self.proxy = WalProxy(self.machine, self.port)
        self.patroni: subprocess.Popen[bytes] | None = None
        self.watcher: subprocess.Popen[bytes] | None = None
        self.config = self.configuration(cluster.settings)
        self.home.mkdir()
        self.write_wrappers()
        self.machine.addCleanup(self.remove)

    def configuration(self, settings: dict[str, Any]) -> dict[str, Any]:
        etcd = {"hosts": [self.etcd.address], "use_proxies": True, "protocol": self.etcd.scheme}
        api = {"listen": self.api, "connect_address": self.api, "authentication": {"username": "patroni", "password": SECRET}}
        ctl = {}
        if self.etcd.has_password:
            etcd |= {"username": USER, "password": PASSWORD}
        if self.etcd.tls_files:
            ca, certificate, key = self.etcd.tls_files
            etcd |= {"cacert": ca, "cert": certificate, "key": key}
            api |= {"cafile": ca, "certfile": certificate, "keyfile": key, "verify_client": "required"}
            ctl = {"cacert": ca, "certfile": certificate, "keyfile": key}
        roles = {"superuser": "postgres", "replication": "replicator", "rewind": "rewinder"}
        return {
            "scope": "cairn",
            "name": self.name,
            "restapi": api,
            "ctl": ctl,
            "etcd3": etcd,
            "bootstrap": {"dcs": settings, "initdb": ["data-checksums", "no-sync", {"encoding": "UTF8"}, {"locale": "C"}]},
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "connect_address": f"127.0.0.1:{self.proxy.port}",
                "data_dir": str(self.data),
                "pgpass": str(self.home / "pgpass"),
                "bin_dir": str(PROGRAMS),
                "pre_promote": shlex.join(self.hook()),
                "bin_name": {program: str(self.home / program) for program in WRAPPED},
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "authentication": {purpose: {"username": role, "password": SECRET} for purpose, role in roles.items()},
                "pg_hba": [f"host {database} all 127.0.0.1/32 scram-sha-256" for database in ["all", "replication"]],
                "parameters": dict(PARAMETERS),
            },
            "tags": {"cairn_gate": True},
            "watchdog": {"mode": "off"},
        }

    def hook(self) -> list[str]:
        """The command line of `pre_promote`."""
        return [str(BINARY), "promotion-gate", "approve", str(self.config_file)]

    def write_wrappers(self) -> None:
        for program in WRAPPED:
            command = shlex.join(map(str, [BINARY, "promotion-gate", "run", self.config_file, PROGRAMS / program]))
            (self.home / program).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (self.home / program).chmod(0o755)

    def spawn(self, log: str, *command: str | Path) -> subprocess.Popen[bytes]:
        """Starts a process that `lose` and `freeze` count as this member's."""
        return self.machine.spawn(f"{log}-{self.name}", [*UNPRIVILEGED, "env", f"--chdir={self.home}", *command])

    def write_config(self) -> None:
        draft = self.config_file.with_suffix(".new")
        draft.write_text(json.dumps(self.config, indent=2))
        draft.replace(self.config_file)

    def start(self) -> None:
        """Does not wait."""
        self.write_config()
        self.patroni = self.spawn("patroni", PATRONI, self.config_file)
        self.start_watcher()

    def bootstrap(self) -> None:
        """Creates the cluster. Patroni tries only once, so this clears the remains of a failure and starts it again."""
        for _ in range(BOOTSTRAP_ATTEMPTS):
            if self.try_bootstrap():
                return
            self.remove()
            self.expire()
            shutil.rmtree(self.data, ignore_errors=True)
            self.etcd.delete("initialize")
        raise AssertionError(f"{self.name} has not created the cluster. Its log ends with {self.log()[-1_000:]!r}")

    def try_bootstrap(self) -> bool:
        """A busy machine can defeat Patroni in two ways.

        Patroni exits if one of its statements takes 2 s. If etcd stores Patroni's key `initialize` but responds 3 s late, Patroni
        takes that key for another member's, and waits forever.
        """
        self.start()
        earlier = len(self.log())

        def has_failed() -> bool:
            return self.patroni.poll() is not None or "waiting for leader to bootstrap" in self.log()[earlier:]

        try:
            eventually(f"{self.name} has created the cluster", lambda: has_failed() or self.request("/primary"), interval_max=0.3)
        except AssertionError as error:
            raise AssertionError(f"{error}. Its log ends with {self.log()[-1_000:]!r}") from None
        return not has_failed()

    def reload(self) -> None:
        """Patroni applies the configuration in its next cycle."""
        self.write_config()
        self.patroni.send_signal(signal.SIGHUP)
        self.wake()
        self.start_watcher()

    def start_watcher(self) -> None:
        if not self.watcher or self.watcher.poll() is not None:
            self.watcher = self.spawn("watch", BINARY, "promotion-gate", "watch", self.config_file)

    def processes(self, directory: Path | None = None) -> list[int]:
        """The IDs of this member's processes. PostgreSQL's leave Patroni's session, but they all work in `data`."""
        pids = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (process / "cwd").readlink().is_relative_to(directory or self.home):
                    pids.append(int(process.name))
        return pids

    def freeze(self) -> None:
        """Suspends Patroni, PostgreSQL and the watcher."""
        send(self.processes(), signal.SIGSTOP)

    def thaw(self) -> None:
        send(self.processes(), signal.SIGCONT)

    def lose(self) -> None:
        """A power cut. The member's keys stay in etcd until their lease expires, or until `expire`."""

        def kill() -> bool:
            pids = self.processes()
            send(pids, signal.SIGKILL)
            return not pids

        self.freeze()
        self.proxy.disconnect()
        eventually(f"{self.name} has no process", kill)
        for process in filter(None, [self.patroni, self.watcher]):
            process.wait()
        # PostgreSQL does not start while a zombie has the process ID in this file. After a real power cut, there is none.
        (self.data / "postmaster.pid").unlink(missing_ok=True)

    def expire(self) -> None:
        """Ends a lost member's etcd lease, and with it any leader lock, without the wait for Patroni's `ttl`."""
        if lease := self.etcd.row(f"members/{self.name}").get("lease"):
            # The lease may have expired since.
            with contextlib.suppress(HTTPError):
                self.etcd.call("lease/revoke", ID=lease)

    def restart(self) -> None:
        self.lose()
        self.start()

    def remove(self) -> None:
        """A killed postmaster leaves its System V shared memory behind. The last number in this line is the segment's ID."""
        segment = []
        with contextlib.suppress(OSError, IndexError):
            segment = (self.data / "postmaster.pid").read_text().splitlines()[6].split()[1:]
        self.lose()
        if segment:
            self.machine.shell(f"ipcrm --shmem-id {segment[0]}")

    def log(self, name: str = "patroni") -> str:
        """Patroni's log includes PostgreSQL's and the hook's. The watcher's is `watch`."""
        return self.machine.log(f"{name}-{self.name}").read_text(errors="replace")

    def wait_for_log(self, text: str, name: str = "patroni") -> None:
        eventually(f"{self.name} has logged '{text}'", lambda: text in self.log(name), interval_max=0.2)

    def request(self, path: str, body: Any = None, method: str | None = None, seconds: float = 10) -> str:
        """The response of Patroni's REST API, or an empty string if the request fails."""
        headers = {"Authorization": f"Basic {base64.b64encode(f'patroni:{SECRET}'.encode()).decode()}"}
        data = None if body is None else json.dumps(body).encode()
        request = Request(f"{self.etcd.scheme}://{self.api}{path}", data, headers, method=method)
        try:
            with self.etcd.client.open(request, timeout=seconds) as response:
                return response.read().decode()
        except (OSError, HTTPException):
            return ""

    def status(self) -> dict[str, Any]:
        return json.loads(self.request("/patroni") or "{}")

    def wake(self) -> None:
        """Starts Patroni's next cycle at once, with a change of the configuration that changes nothing."""
        self.request("/config", {"no_such_setting": None}, "PATCH")

    def is_primary(self) -> bool:
        """Whether PostgreSQL is out of recovery, with or without the leader lock."""
        return self.try_sql("SELECT pg_is_in_recovery()") == "f"

    def psql(self, statement: str, database: str, commit: str) -> subprocess.CompletedProcess[str]:
        connection = f"host=127.0.0.1 port={self.port} user=postgres dbname={database} connect_timeout=10"
        variables = {"PGPASSWORD": SECRET, "PGOPTIONS": f"-c synchronous_commit={commit}"}
        command = [PROGRAMS / "psql", "-XAtq", "-d", connection, "-c", statement]
        return subprocess.run(command, env=variables, text=True, capture_output=True, timeout=120)

    def sql(self, statement: str, database: str = "postgres", commit: str = "on") -> str:
        """Runs as the superuser. With `commit="local"`, it waits for no standby."""
        result = self.psql(statement, database, commit)
        assert result.returncode == 0, f"{self.name}: {statement}\n{result.stderr}"
        return result.stdout.strip()

    def try_sql(self, query: str) -> str:
        """An empty string if the query fails."""
        return self.psql(query, "postgres", "local").stdout.strip()

    def gate(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs `cairn promotion-gate VERB PATRONI_CONFIG MORE...`."""
        verb, *more = arguments
        return self.machine.shell(shlex.join(["cairn", "promotion-gate", verb, str(self.config_file), *more]))


class PatroniCluster:
    """The first member is the primary, and both standbys are in its quorum. The approval record excludes no member.

    `tls` applies to etcd and Patroni's REST API, and `password` to etcd. `settings` override those of the hosts.
    With `start=False`, the caller can change each member's `config`, and then calls `start`.
    """

    def __init__(
        self,
        machine: Sandbox,
        *,
        tls: bool = False,
        password: bool = False,
        other_etcd_members: Sequence[str] = (),
        start: bool = True,
        **settings: Any,
    ) -> None:
        self.machine, self.settings = machine, hosts_settings() | settings
        self.etcd = Etcd(machine, tls=tls, password=password, others=other_etcd_members)
        self.members = [Member(self, name) for name in ZONES]
        if start:
            self.start()

    def start(self) -> None:
        first, *others = self.members
        first.bootstrap()
        for member in others:
            member.start()
        self.wait_until_healthy()
        self.wait_for_exclusions()

    def wait_for_exclusions(self, *names: str) -> None:
        """Waits for a record that excludes exactly these members."""

        def matches() -> bool:
            record = self.record()
            return bool(record) and set(filter(None, record["excluded"])) == set(names)

        self.hurry(f"a record excludes exactly {names}", matches)

    def wait_for_problem(self, member: Member, text: str) -> None:
        """Waits until this member's watcher has published the text."""
        key = f"cairn-gate/{member.name}"
        self.hurry(f"{member.name} reports '{text}'", lambda: text in (self.etcd.json(key).get("problem") or ""))

    def approved(self) -> tuple[str, int]:
        approved = self.record()["approved"]
        return approved["server"], approved["timeline"]

    def hurry(self, what: str, condition: Callable[[], Any]) -> Any:
        """Like `eventually`, but Patroni does not sleep for `loop_wait` between its cycles. No member may be frozen."""

        def check() -> Any:
            if not (value := condition()):
                for member in self.members:
                    member.wake()
            return value

        try:
            return eventually(what, check, seconds=180, interval_max=1)
        except AssertionError as error:
            logs = {member.name: member.log()[-600:] for member in self.members if member.patroni}
            raise AssertionError(f"{error}. The logs end with {logs}") from None

    def record(self) -> dict[str, Any]:
        """The gate's approval record, which is empty if it is missing."""
        return self.etcd.json("cairn-approval")

    def quorum(self) -> set[str]:
        """The standbys in Patroni's `sync` key."""
        return set(filter(None, (self.etcd.json("sync").get("sync_standby") or "").split(",")))

    def leader(self) -> Member | None:
        """The holder of the leader lock, which may still be a standby."""
        name = self.etcd.get("leader")
        return next((member for member in self.members if member.name == name), None)

    def primary(self) -> Member | None:
        """The holder of the leader lock, if it has been promoted."""
        leader = self.leader()
        # Patroni's `/primary` succeeds already while the hook runs. Only a primary has this position.
        return leader if leader and "location" in leader.status().get("xlog", {}) else None

    def wait_for_primary(self) -> Member:
        return eventually("a member is the primary", self.primary, seconds=180, interval_max=0.5)

    def wait_until_healthy(self, *members: Member) -> Member:
        """Returns the primary, once the others of these members stream from it and are in its quorum. The default is all."""

        def healthy_primary() -> Member | None:
            if not (primary := self.primary()):
                return None
            names = {member.name for member in members or self.members} - {primary.name}
            senders = [row for row in primary.status().get("replication", []) if row["state"] == "streaming"]
            streaming = {row["application_name"] for row in senders if row["sync_state"] != "async"}
            return primary if self.quorum() == streaming == names else None

        return self.hurry("the standbys are in the quorum", healthy_primary)

    def switch_over(self, candidate: Member | None = None) -> None:
        """Asks for a switchover as Patroni's REST API does, and does not wait."""
        leader = self.leader()
        self.etcd.put("failover", json.dumps({"leader": leader.name} | ({"member": candidate.name} if candidate else {})))
        leader.wake()
