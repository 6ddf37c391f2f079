"""This host: its description, its programs and services, and the HTTP APIs of the cluster."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import pwd
import re
import ssl
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from log_queue import LogQueue, write_now

STDOUT, STDERR = 1, 2
PROGRAMS = Path("/usr/local/lib/cairn")
ETC = Path("/etc/cairn")
PATRONI = "cairn-patroni"
GATEWAY = "cairn"
ASIDE = "data.old-"
POLL_SECONDS = 2
S3_PORT = 9000


class Failure(Exception):
    """An error whose message names the cause and the next step."""


class Unreachable(Failure):
    """No server accepts the connection."""


@dataclass(frozen=True)
class Peer:
    name: str
    zone: str
    address: str
    # The directory in which a zone's database host keeps PostgreSQL's files.
    database: str | None
    disks: int


@dataclass(frozen=True)
class Machine:
    """The contents of /etc/cairn/host.json."""

    own: Peer
    hosts: list[Peer]
    # In the order in which they start.
    units: list[str]
    tls: bool
    backup_interval_seconds: int | None
    # install.sh runs its checks with the files that it is about to install.
    etc: Path = ETC

    @staticmethod
    def load(etc: Path = ETC) -> Machine:
        file = json.loads((etc / "host.json").read_text())
        hosts = [Peer(**host) for host in file.pop("hosts")]
        name = file.pop("name")
        return Machine(own=next(host for host in hosts if host.name == name), hosts=hosts, etc=etc, **file)

    @property
    def first_hosts(self) -> list[Peer]:
        return [host for host in self.hosts if host.database]

    @property
    def other_first_hosts(self) -> list[Peer]:
        return [host for host in self.first_hosts if host != self.own]

    @property
    def database(self) -> Path:
        """The parent of PostgreSQL's data directory. It also holds the server's socket."""
        if not self.own.database:
            raise Failure(f"run this on a zone's database host: {', '.join(host.name for host in self.first_hosts)}")
        return Path(self.own.database, "cairn-postgresql")

    def connect(self, host: Peer, port: int) -> http.client.HTTPConnection:
        if not self.tls:
            return http.client.HTTPConnection(host.address, port, timeout=5)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.etc / "upkeep/ca.crt")
        context.load_cert_chain(self.etc / "upkeep/host.crt", self.etc / "upkeep/host.key")
        if port == S3_PORT:
            # The gateway may have the administrator's own certificate, and it gets only a health check.
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return http.client.HTTPSConnection(host.address, port, timeout=5, context=context)

    def has_ready_gateway(self, host: Peer) -> bool:
        with contextlib.closing(self.connect(host, S3_PORT)) as connection:
            try:
                connection.request("GET", "/minio/health/ready")
                return connection.getresponse().status == 200
            except (OSError, http.client.HTTPException):
                return False

    def request(self, host: Peer, port: int, path: str, body: object = None) -> Any:
        """Sends a GET, or a POST of the body, with this host's certificate. Returns the JSON response."""
        connection = self.connect(host, port)
        try:
            connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            content = json.load(response)
        except (ssl.SSLError, http.client.HTTPException, ValueError) as error:
            raise Failure(f"{host.name}, port {port}: {error}") from None
        except OSError as error:
            raise Unreachable(f"{host.name}, port {port}: {error}") from None
        finally:
            connection.close()
        # Patroni describes a server that is down with an error status too.
        if response.status != 200 and "state" not in content:
            raise Failure(f"{host.name}, port {port}: {content.get('message', response.reason)}")
        return content

    def member(self, host: Peer) -> dict[str, Any]:
        """What a host's Patroni says of its server. It is empty if Patroni does not respond."""
        try:
            return dict(self.request(host, 8008, "/patroni"))
        except Failure:
            return {}

    def is_following(self) -> bool:
        """Whether another host's primary has this host as a synchronous standby."""
        return any(is_synchronous(self.own.name, self.member(other)) for other in self.other_first_hosts)

    def query(self, sql: str, role: str = "postgres", directory: Path | None = None) -> list[list[str]]:
        """Runs statements on the server whose socket is in the directory, in the database that has the role's name."""
        target = f"host={directory or self.database} user={role} dbname={role} connect_timeout=5"
        command = [f"{PROGRAMS}/postgresql/psql", "-XqAt", "-v", "ON_ERROR_STOP=1", target]
        return [line.split("|") for line in run(command, user="postgres", text=sql).splitlines()]

    def call_in_catalog(self, function: str, argument: str, directory: Path | None = None) -> None:
        """Calls a function in each schema of the catalog. It uses the gateways' role, which can replace that function."""
        call = f"format('SET search_path = %s; SELECT %I(%s)', pronamespace::regnamespace, proname, $${argument}$$)"
        # While no standby is connected, the first call waits and the later ones must not pile up behind it.
        sql = f"SET lock_timeout = '5s'; SELECT {call} FROM pg_proc WHERE proname = '{function}' \\gexec"
        self.query(sql, "cairn", directory)

    def set_data_aside(self, cause: str) -> None:
        """Renames the data directory of the stopped server, unless it is missing or empty."""
        data = self.database / "data"
        if not data.is_dir() or not any(data.iterdir()):
            return
        aside = data.rename(self.database / time.strftime(f"{ASIDE}%Y%m%dT%H%M%SZ-{cause}", time.gmtime()))
        sync(self.database)
        say(f"Moved the old database to {aside}. Delete it once the store is healthy.")


def is_primary(member: dict[str, Any]) -> bool:
    return member.get("role") == "primary" and member.get("state") == "running"


def is_synchronous(name: str, primary: dict[str, Any]) -> bool:
    """Whether the primary's commits can wait for the standby with this name."""
    wanted = {"application_name": name, "state": "streaming", "sync_state": "quorum"}
    return any(wanted.items() <= standby.items() for standby in primary.get("replication", []))


class Output:
    """A command writes directly, and finishes its work even if the administrator's terminal is gone. A service has a queue."""

    queue: LogQueue | None = None


def say(message: str, descriptor: int = STDOUT) -> None:
    if Output.queue:
        Output.queue.write(message)
    else:
        write_now(descriptor, f"{message}\n")


def utc(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def as_user(user: str | None, command: Sequence[str | Path]) -> list[str]:
    words = [str(word) for word in command]
    if user is None or pwd.getpwnam(user).pw_uid == os.geteuid():
        return words
    return ["setpriv", "--reuid", user, "--regid", user, "--init-groups", *words]


def run(command: Sequence[str | Path], user: str | None = None, text: str = "", timeout: float | None = 60) -> str:
    """Returns the output of a command that reads this text."""
    name = Path(command[0]).name
    try:
        done = subprocess.run(as_user(user, command), input=text, capture_output=True, text=True, timeout=timeout, cwd="/")
    except subprocess.TimeoutExpired:
        raise Failure(f"{name} did not finish within {timeout} s") from None
    if done.returncode != 0:
        raise Failure(f"{name} failed: {(done.stdout + done.stderr).strip()[-2000:]}")
    return done.stdout


def admin_command(*arguments: str) -> list[str | Path]:
    return [PROGRAMS / "cairn", "admin", "--config", ETC / "cairn.toml", *arguments]


def suggested(command: str) -> str:
    """A `cairn admin` command for a message, which reaches this host's gateway as it is printed."""
    return f"sudo cairn admin {command} --config {ETC / 'cairn.toml'}"


def admin(*arguments: str) -> Any:
    """Asks this host's gateway."""
    return json.loads(run(admin_command("--json", *arguments)))


def patronictl(*arguments: str) -> str:
    return run([PROGRAMS / "patronictl", "-c", ETC / "patroni", *arguments], timeout=120)


def systemctl(*arguments: str) -> None:
    run(["systemctl", *arguments], timeout=None)


def state_of(unit: str) -> str:
    return run(["systemctl", "show", "--value", "--property=ActiveState", unit]).strip()


def patroni_processes() -> dict[int, str]:
    """Their command lines by process ID."""
    rows = [line.split(None, 2) for line in run(["ps", "-ww", "-eo", "pid=,unit:64=,args="]).splitlines()]
    return {int(row[0]): row[2] for row in rows if len(row) == 3 and row[1] == f"{PATRONI}.service"}


class Tools:
    """Patroni's copy, rewind or crash recovery. One process in two calls is at work, and a new one each time is failing."""

    def __init__(self) -> None:
        self.seen: set[int] = set()

    def are_working(self, processes: dict[int, str]) -> bool:
        before = self.seen
        self.seen = {pid for pid, line in processes.items() if re.search(r"pg_basebackup|pg_rewind|postgres --single", line)}
        return bool(before & self.seen)


def wait(check: Callable[[], object], seconds: float, interval: float = POLL_SECONDS, is_quiet: bool = False) -> None:
    """Repeats a check until it stops failing, and says why it waits."""
    end, said = time.monotonic() + seconds, None
    while True:
        try:
            check()
            return
        except Failure as failure:
            if time.monotonic() >= end:
                raise
            if str(failure) != said and not is_quiet:
                said = str(failure)
                say(f"Waiting: {said}")
        time.sleep(interval)


def repeat(steps: Sequence[Callable[[], object]], seconds: float) -> None:
    """The loop of a service. It logs a step's error when that changes."""
    errors = ["" for _ in steps]
    while True:
        for index, step in enumerate(steps):
            try:
                step()
                errors[index] = ""
            except (Failure, OSError) as error:
                if errors[index] != str(error):
                    errors[index] = str(error)
                    say(f"warning: {error}")
        time.sleep(seconds)
