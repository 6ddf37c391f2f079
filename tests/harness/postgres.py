"""PostgreSQL servers."""

import fcntl
import os
import pwd
import signal
import subprocess
from typing import Any

from .sandbox import Sandbox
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
        self, machine: Sandbox, name: str, original: "Postgres | None" = None, is_standby: bool = False, **settings: str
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
        command = ["postgres", "-D", name, "-h", "127.0.0.1", "-p", str(self.port), "-k", "", *options]
        # SIGQUIT is the immediate shutdown, which writes no checkpoint.
        self.process = machine.spawn(name, command, stop_signal=signal.SIGQUIT, **account())
        eventually("PostgreSQL runs", self.is_up)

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
