"""Takes this host out of the store and brings it back, under one lock for the whole cluster (ADR 54)."""

from __future__ import annotations

import contextlib
import fcntl
import signal
import subprocess
from collections.abc import Iterator

import etcd
from machine import (
    GATEWAY,
    PATRONI,
    PROGRAMS,
    Failure,
    Machine,
    admin,
    admin_command,
    is_primary,
    is_synchronous,
    patronictl,
    run,
    say,
    suggested,
    state_of,
    systemctl,
    wait,
)

# It holds the name of a host. It has no lease, because a host that does not come back must keep the others from stopping.
LOCK = "/cairn/maintenance"
LOCAL_LOCK = "/run/cairn-host.lock"


class Busy(Failure):
    """Another process on this host is changing its services."""


@contextlib.contextmanager
def exclusively(seconds: float = 0) -> Iterator[None]:
    with open(LOCAL_LOCK, "w") as file:

        def take() -> None:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Busy("another cairn-host command is running on this host") from None

        wait(take, seconds)
        yield


def lock(machine: Machine) -> None:
    etcd.transaction(machine, [etcd.holds(LOCK, None)], [etcd.put(LOCK, machine.own.name)])
    holder = etcd.get(machine, LOCK)
    if holder != machine.own.name:
        raise Failure(f"{holder} is under maintenance. If it will not come back, run: sudo cairn-host unlock {holder}")


def unlock(machine: Machine, holder: str) -> bool:
    return etcd.transaction(machine, [etcd.holds(LOCK, holder)], [etcd.delete(LOCK)])


def check_is_back(machine: Machine) -> None:
    """Fails unless this host does its whole job. Repair may still be running, which the next `can-stop` finds."""
    for unit in machine.units:
        if state_of(unit) != "active":
            raise Failure(f"{unit} is not running. See: journalctl -u {unit}")
    status = admin("zone", "status")
    zone = next(zone for zone in status["zones"] if zone["name"] == machine.own.zone)
    if not status["ready"] or zone["phase"] != "serving" or zone.get("notices"):
        raise Failure(f"zone {machine.own.zone} is not healthy yet. See: {suggested('zone status')}")
    if machine.own.database and not is_primary(machine.member(machine.own)) and not machine.is_following():
        raise Failure("PostgreSQL is not a synchronous standby yet. See: journalctl -u cairn-patroni")


def unlock_if_back(machine: Machine) -> None:
    """Ends a maintenance whose command has ended, as it does before a reboot."""
    if etcd.get(machine, LOCK) == machine.own.name:
        with contextlib.suppress(Busy), exclusively():
            check_is_back(machine)
            unlock(machine, machine.own.name)
            say("The maintenance of this host has ended.")


def begin(machine: Machine, seconds: float, is_forced: bool) -> None:
    had_lock = etcd.get(machine, LOCK) == machine.own.name
    # A command that was killed has left this host out of the store, and its gateway cannot check anything.
    if had_lock and all(state_of(unit) in ("inactive", "failed") for unit in machine.units):
        return

    def attempt() -> None:
        lock(machine)
        try:
            if not is_forced:
                run(admin_command("zone", "can-stop", machine.own.zone))
                if not any(machine.has_ready_gateway(host) for host in machine.hosts if host.zone != machine.own.zone):
                    raise Failure("no gateway in another zone is ready")
        except BaseException:
            # The host that is in the way may need the lock for its own repair.
            if not had_lock:
                unlock(machine, machine.own.name)
            raise

    try:
        wait(attempt, seconds)
    except Failure as failure:
        raise Failure(f"{failure}\nNothing was stopped.") from None


def switch_over(*options: str) -> None:
    def request() -> None:
        # During a rotation, patronictl reads a password that the running Patroni does not have yet.
        if "details: 401" in patronictl("switchover", "--force", *options):
            systemctl("reload", PATRONI)
            raise Failure("the primary's Patroni refuses this host's password. Finish the rotation of the secrets")

    wait(request, 20, is_quiet=True)


def move_primary_away(machine: Machine) -> None:
    if machine.own.database and is_primary(machine.member(machine.own)):
        say("Moving the PostgreSQL primary to another zone.")
        switch_over("--leader", machine.own.name)

        # patronictl exits with 0 after a failed switchover too.
        def check() -> None:
            own, others = machine.member(machine.own), [machine.member(other) for other in machine.other_first_hosts]
            names = [other.name for other in machine.other_first_hosts]
            if is_primary(own) or not any(is_synchronous(name, other) for name in names for other in others):
                raise Failure("no other zone has a primary with a standby. See: patronictl -c /etc/cairn/patroni list")

        wait(check, 60)


def stop(machine: Machine, is_forced: bool) -> None:
    # The gateway goes first, so that its requests do not wait for the switchover.
    systemctl("stop", GATEWAY)
    with contextlib.suppress(Failure) if is_forced else contextlib.nullcontext():
        move_primary_away(machine)
    systemctl("stop", *machine.units)
    say(f"Stopped Cairn's services on {machine.own.name}.")


def maintain(machine: Machine, command: list[str], seconds: float, is_forced: bool, reboots: bool = False) -> None:
    """Runs a command while this host's services are stopped. They start again whatever happens."""
    with exclusively(15):
        begin(machine, seconds, is_forced)
        # A lost SSH session must not leave the services stopped.
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        is_rebooting, status = False, 0
        try:
            stop(machine, is_forced)
            if reboots:
                say("Rebooting. The host releases the lock when it is back.")
                systemctl("reboot")
                is_rebooting = True
                return
            status = subprocess.call(command) if command else 0
            # A power cut would otherwise truncate a program that the command has installed.
            run(["sync", "--file-system", *PROGRAMS.iterdir()])
        finally:
            if not is_rebooting:
                # The command may have installed other services.
                machine = Machine.load()
                systemctl("start", "--no-block", *machine.units)
        try:
            wait(lambda: check_is_back(machine), seconds)
        except Failure as failure:
            raise Failure(f"{failure}\n{machine.own.name} keeps the lock until it is back.") from None
        unlock(machine, machine.own.name)
        say(f"{machine.own.name} is back.")
        if status != 0:
            raise Failure(f"{command[0]} exited with {status}")
