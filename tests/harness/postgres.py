"""PostgreSQL servers."""

import contextlib
import fcntl
import os
import pwd
import secrets
import signal
import subprocess
from pathlib import Path
from typing import Any

from .sandbox import Sandbox, stop
from .settings import SUITE_DIRECTORY
from .waiting import eventually

TEMPLATE = SUITE_DIRECTORY / "postgres-template"


def account() -> dict[str, Any]:
    """The arguments of `Popen` that select the server's user. PostgreSQL refuses to run as root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


class Postgres:
    """A new server, or one that starts from a base backup of `original`. `settings` override the server's parameters."""

    def __init__(
        self, machine: Sandbox, name: str, original: Postgres | None = None, is_standby: bool = False, **settings: str
    ) -> None:
        self.machine, self.name, self.port = machine, name, machine.free_port()
        self.directory = machine.directory / name
        is_first = not any(machine.directory.glob("*/PG_VERSION"))
        self.directory.mkdir(0o700)
        if user := account():
            os.chown(self.directory, user["user"], user["group"])
        if original:
            source = f"--dbname={original.connection('postgres')}"
            self.fill("pg_basebackup", "--checkpoint=fast", source, *["--write-recovery-conf"] * is_standby)
        elif is_first:
            self.copy_template()
        else:
            # Copies of the template share a system identifier, by which a gateway tells unrelated servers apart.
            self.initdb()
        options = [f"--{key}={value}" for key, value in ({"fsync": "off"} | settings).items()]
        self.command = ["postgres", "-D", name, "-h", "127.0.0.1", "-p", str(self.port), "-k", "", *options]
        self.suspended: list[int] = []
        self.start()

    def start(self) -> None:
        # SIGQUIT is the immediate shutdown, which writes no checkpoint.
        self.process = self.machine.spawn(self.name, self.command, stop_signal=signal.SIGQUIT, **account())
        eventually("PostgreSQL runs", self.is_up)

    def stop(self) -> None:
        """Ends the server as a crash does: the next start replays the WAL."""
        self.resume()
        stop(self.process, signal.SIGQUIT)

    def children(self) -> list[int]:
        """The IDs of the backends and the background processes."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if int((process / "stat").read_text().rpartition(")")[2].split()[1]) == self.process.pid:
                    found.append(int(process.name))
        return found

    def hang(self) -> None:
        """Suspends every process. The kernel still accepts connections, but no request gets a response."""
        # A suspended server would ignore the signal that stops it when the sandbox closes.
        self.machine.addCleanup(self.resume)
        # A suspended postmaster neither starts nor reaps a child, so the list of its children stays valid.
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        self.suspended = [*self.children(), self.process.pid]
        for process in self.suspended:
            os.kill(process, signal.SIGSTOP)

    def resume(self) -> None:
        for process in self.suspended:
            os.kill(process, signal.SIGCONT)
        self.suspended = []

    def heal(self) -> None:
        """Ends a hang or a stop, if there is one."""
        self.resume()
        if self.process.poll() is not None:
            self.start()

    def fill(self, *command: str) -> None:
        place = {"cwd": self.machine.directory, "env": self.machine.environment}
        arguments = [*command, "--no-sync", f"--pgdata={self.name}"]
        result = subprocess.run(arguments, text=True, capture_output=True, timeout=300, **place, **account())
        assert result.returncode == 0, result.stdout + result.stderr

    def initdb(self) -> None:
        self.fill("initdb", "--auth=trust", "--username=postgres", "--encoding=UTF8")

    def copy_template(self) -> None:
        """A copy is several times cheaper than initdb. The first server of a suite provides the template."""
        paths = {"TEMPLATE": str(TEMPLATE), "DATA": self.name}
        with open(TEMPLATE.with_suffix(".lock"), "a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not TEMPLATE.exists():
                self.initdb()
                self.machine.output('cp -a "$DATA" "$TEMPLATE.new"; mv "$TEMPLATE.new" "$TEMPLATE"', **paths)
                return
        self.machine.output('cp -a "$TEMPLATE/." "$DATA"', **paths)

    def is_up(self) -> bool:
        assert self.process.poll() is None, self.machine.log(self.name).read_text()
        return self.machine.shell(f"pg_isready -h 127.0.0.1 -p {self.port}").returncode == 0

    def connection(self, database: str) -> str:
        return f"host=127.0.0.1 port={self.port} user=postgres dbname={database}"

    def execute(self, statement: str) -> None:
        self.machine.output(f"psql '{self.connection('postgres')}' -c '{statement}'")

    def create(self, database: str, template: str = "template0") -> str:
        self.execute(f"CREATE DATABASE {database} TEMPLATE {template}")
        return self.connection(database)

    def sql(self, database: str, statements: str) -> str:
        """The rows of the result, without a header."""
        script = 'psql -XAtq -v ON_ERROR_STOP=1 -d "$DATABASE" -c "$SQL"'
        return self.machine.output(script, DATABASE=self.connection(database), SQL=statements).strip()

    def dump(self, database: str) -> Path:
        file = self.machine.directory / f"{self.name}-{secrets.token_hex(4)}.dump"
        self.machine.output(f"pg_dump --no-sync --format=custom --file={file.name} '{self.connection(database)}'")
        return file

    def load(self, database: str, dump: Path) -> None:
        """Replaces a database in place, so the server's system identifier does not reveal the restore."""
        self.execute(f"DROP DATABASE {database} WITH (FORCE)")
        self.machine.output(f"pg_restore --no-owner --no-privileges --exit-on-error -d '{self.create(database)}' {dump.name}")
