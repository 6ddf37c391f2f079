"""Owns the directory, ports and processes of a test, or of a fixture that several tests share."""

import atexit
import os
import secrets
import shutil
import signal
import subprocess
import tempfile
import unittest
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from . import ports
from .settings import BINARY, SEED, SUITE_DIRECTORY


def stop(process: subprocess.Popen[bytes], how: signal.Signals = signal.SIGINT) -> int:
    """Returns the exit status."""
    process.send_signal(how)
    try:
        return process.wait(90)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()


class Sandbox:
    """The owner of shared servers. It closes when the process exits, unless `close` is called earlier."""

    # The undo period of its gateways, unless `environment` has one. None leaves it to Cairn, as releases up to 0.7.0 need.
    undo_period: str | None = "none"

    def __init__(self, label: str, directory: Path | None = None) -> None:
        self.cleanups = ExitStack()
        atexit.register(self.close)
        self.open(f"{label}-{os.getpid()}", directory)

    def open(self, label: str, directory: Path | None = None) -> None:
        """Without `directory`, it creates a temporary one that has a master key."""
        self.label, self.directory = label, directory or Path(tempfile.mkdtemp(prefix="cairn-test-"))
        self.master_key = self.directory / "master-key"
        if not directory:
            self.addCleanup(shutil.rmtree, self.directory)
            # Under root, PostgreSQL runs as another user.
            self.directory.chmod(0o755)
            self.master_key.touch(0o600)
            self.master_key.write_text(secrets.token_hex(32))
        path = [str(BINARY.parent), os.environ.get("CAIRN_TEST_POSTGRES_PROGRAMS"), os.environ["PATH"]]
        self.environment = {
            "PATH": os.pathsep.join(filter(None, path)),
            "HOME": str(self.directory),
            "LC_ALL": "C.UTF-8",
            "MASTER_KEY_FILE": str(self.master_key),
        }

    def addCleanup(self, function: Callable[..., Any], *arguments: Any) -> None:
        """Has the name of unittest's method, which replaces it in a `Machine`."""
        self.cleanups.callback(function, *arguments)

    def close(self) -> None:
        self.cleanups.close()

    def free_port(self) -> int:
        """Reserves a port for the sandbox's lifetime."""
        reservation = ExitStack()
        self.addCleanup(reservation.close)
        return reservation.enter_context(ports.reserved())

    def free_address(self) -> str:
        return f"127.0.0.1:{self.free_port()}"

    def shell(self, script: str, **variables: str) -> subprocess.CompletedProcess[str]:
        command, environment = ["sh", "-ec", script], self.environment | variables
        return subprocess.run(command, cwd=self.directory, env=environment, text=True, capture_output=True, timeout=300)

    def output(self, script: str, **variables: str) -> str:
        result = self.shell(script, **variables)
        assert result.returncode == 0, f"{script}\nexit status {result.returncode}\n{result.stdout}{result.stderr}"
        return result.stdout

    def log(self, name: str) -> Path:
        """The log of a server. It outlives the sandbox."""
        return SUITE_DIRECTORY / f"{self.label}-{name}.log"

    def spawn(
        self,
        name: str,
        command: Sequence[str | Path],
        variables: Mapping[str, str | None] | None = None,
        stop_signal: signal.Signals = signal.SIGKILL,
        **options: Any,
    ) -> subprocess.Popen[bytes]:
        """Starts a server, which gets `stop_signal` when the sandbox closes. A variable whose value is None is unset."""
        environment = {key: value for key, value in {**self.environment, **(variables or {})}.items() if value is not None}
        with open(self.log(name), "ab") as log:
            process = subprocess.Popen(command, cwd=self.directory, env=environment, stdout=log, stderr=log, **options)
        self.addCleanup(stop, process, stop_signal)
        return process


class Machine(unittest.TestCase, Sandbox):
    """A test that is its own sandbox."""

    def setUp(self) -> None:
        # pytest shows the output of a test that fails.
        print(f"CAIRN_SEED={SEED}; the logs are in {SUITE_DIRECTORY}")
        self.open("-".join(self.id().split(".")[-2:]))
