"""Starts gateways, and runs `cairn admin` against them."""

import functools
import hashlib
import http.client
import json
import os
import re
import secrets
import signal
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .clients import KEY, SECRET, client
from .sandbox import Sandbox, stop
from .seaweedfs import Master, zone_tables
from .waiting import eventually

BUCKET = "objects"


def body(key: str) -> bytes:
    """An object that is too large to be stored in the catalog."""
    return hashlib.sha256(key.encode()).digest() * 2000


class Gateway:
    """A gateway with the data directory `name`. By default it has no console, and deletes chunks as early as Cairn allows.

    `command` is a shell command or a list of arguments. `variables` override the defaults, and None unsets one.
    With `wait=False`, the caller uses `wait_until_started`, or waits for the failure that it expects.
    """

    def __init__(
        self,
        machine: Sandbox,
        name: str,
        command: str | Sequence[str | Path],
        *,
        port: int | None = None,
        key: tuple[str, str] = (KEY, SECRET),
        ca: str | None = None,
        wait: bool = True,
        **variables: str | None,
    ) -> None:
        self.machine, self.name, self.root_key, self.ca = machine, name, key, ca
        self.port, self.log = port or machine.free_port(), machine.log(name)
        self.log_start = self.log.stat().st_size if self.log.exists() else 0
        defaults = {
            "CAIRN_LISTEN": f"127.0.0.1:{self.port}",
            "CAIRN_CONSOLE_LISTEN": "off",
            "CAIRN_GARBAGE_GRACE_PERIOD": "10s",
            "CAIRN_UNDO_PERIOD": machine.environment.get("CAIRN_UNDO_PERIOD", machine.undo_period),
            "CAIRN_ROOT_ACCESS_KEY_ID": key[0],
            "CAIRN_ROOT_SECRET_ACCESS_KEY": key[1],
        }
        arguments = ["sh", "-ec", f"exec {command}"] if isinstance(command, str) else command
        self.process = machine.spawn(name, arguments, defaults | variables, signal.SIGTERM)
        if wait:
            assert self.wait_until_started(), f"{name} has exited:\n{self.output()}"

    @classmethod
    def on(
        cls, machine: Sandbox, name: str, database: str, clusters: Sequence[Master], more: str = "", **options: Any
    ) -> Gateway:
        """A gateway of a clustered store whose catalog has no standby. `more` is appended to its configuration."""
        catalog = f'[postgresql]\nconnection = "{database}"\nreplication = "waived"\n'
        return cls.configured(machine, name, f"{catalog}{zone_tables(clusters)}{more}", **options)

    @classmethod
    def configured(cls, machine: Sandbox, name: str, tables: str, **options: Any) -> Gateway:
        """Writes `name`.toml with the sandbox's master key and these tables, and starts a gateway with it."""
        (machine.directory / f"{name}.toml").write_text(f'data = "{name}"\nmaster_key_file = "{machine.master_key}"\n{tables}')
        return cls(machine, name, f"cairn serve --config {name}.toml", **options)

    def wait_until_started(self) -> bool:
        """Returns False if the gateway exits instead."""

        def is_decided() -> bool:
            return "Press Ctrl-C" in self.output() or self.process.poll() is not None

        eventually(f"{self.name} has started", is_decided, interval_max=0.1)
        return self.process.poll() is None

    def output(self) -> str:
        """What this process has logged. The file also has the output of earlier gateways with the same name."""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def wait_for_log(self, pattern: str) -> str:
        """Returns the output once it matches. A thread writes the log, so a line can follow the response to its request."""
        eventually(f"{self.name} has logged {pattern}", lambda: re.search(pattern, self.output()))
        return self.output()

    def complete_output(self) -> str:
        """The output with the lines of all requests so far. Use it to assert that something was not logged."""
        if self.process.poll() is None:
            # The audit log records the refusal, and all logs share one queue.
            missing_key = secrets.token_hex(10).upper()
            refusal = self.run(f"key delete {missing_key}").stderr
            assert missing_key in refusal, refusal
            self.wait_for_log(missing_key)
        return self.output()

    def announced(self, words: str) -> str:
        """The URL that follows these words in the banner."""
        found = re.search(rf"{words} at (\S+)", self.output())
        assert found, self.output()
        return found[1]

    @functools.cached_property
    def endpoint(self) -> str:
        return self.announced("serves S3")

    @functools.cached_property
    def s3(self) -> Any:
        """A client with the root key and boto3's default checksums, which does not retry."""
        return client(self.endpoint, key=self.root_key, ca=self.ca, request_checksum_calculation="when_supported")

    def stop(self) -> int:
        """Returns the exit status."""
        return stop(self.process, signal.SIGTERM)

    def kill(self) -> None:
        stop(self.process, signal.SIGKILL)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        return self.machine.shell(f"cairn admin --data {self.name} {command}")

    def succeeds(self, command: str) -> str:
        """The output of a command that must succeed."""
        return self.machine.output(f"cairn admin --data {self.name} {command}")

    def admin(self, command: str) -> Any:
        """The command's JSON output. Commands that report an unhealthy store fail, so the exit status is not checked."""
        result = self.run(f"--json {command}")
        assert result.stdout, result.stderr
        return json.loads(result.stdout)

    def post(self, path: str, request: dict[str, Any]) -> Any:
        """Sends a request that no command can send to the admin socket, and returns the response's document."""
        connection = http.client.HTTPConnection("localhost")
        # The full path can exceed the limit of a socket's address.
        directory = os.open(self.machine.directory / self.name, os.O_PATH)
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.connect(f"/proc/self/fd/{directory}/admin.sock")
            os.close(directory)
            connection.request("POST", path, json.dumps(request))
            response = connection.getresponse()
            document = json.load(response)
        assert response.status == 200, document
        return document

    def try_admin(self, command: str) -> Any:
        """Like `admin`, but returns an empty dictionary if the command prints nothing, as it does for a refusal."""
        return json.loads(self.run(f"--json {command}").stdout or "{}")

    def phases(self) -> list[str]:
        return [zone["phase"] for zone in self.admin("zone status")["zones"]]

    def wait_for(self, phase: str) -> None:
        eventually(f"all zones of {self.name} are {phase}", lambda: self.phases() == [phase] * 3)

    def put(self, key: str, bucket: str = BUCKET) -> None:
        self.s3.put_object(Bucket=bucket, Key=key, Body=body(key))

    def has(self, key: str, bucket: str = BUCKET) -> bool:
        return self.s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body(key)

    def assert_intact(self, *keys: str) -> None:
        """Checks that the objects are readable, and that every chunk already has a good copy in every zone."""
        audit = self.admin("data-audit start --settle 1s")
        assert [(zone["good"], zone["replaced"]) for zone in audit["zones"]] == [(audit["chunks"], 0)] * 3, audit
        wrong = [key for key in keys if not self.has(key)]
        assert not wrong, f"{wrong} have other contents"
