"""This host's part in a rotation of the secrets (ADR 75). Steps are counted from the installation, three for each rotation."""

from __future__ import annotations

from pathlib import Path

import survey
from machine import ETC, Failure, Machine, is_primary, run, say

# It has the step. install.sh adds the invocation IDs of the services that were running with the previous one.
FILE = "rotation"
NAMES = ("trust", "switch", "retire")
SURVEY = "rotation"
DATABASE_STEP = """SELECT coalesce(max(substring(shobj_description(oid, 'pg_authid'), '^rotation step ([0-9]+)$')), '0')
    FROM pg_roles WHERE rolname = 'postgres'"""


def step_in(etc: Path) -> int:
    return int((etc / FILE).read_text().split()[0]) if (etc / FILE).exists() else 0


def describe(step: int) -> str:
    return f"the step `{NAMES[(step - 1) % 3]}` of rotation {(step + 2) // 3}" if step else "the original secrets"


def prerequisite(step: int) -> int:
    """The earliest step that works together with this one. `trust` presents and accepts what the last `switch` presents."""
    return step - 2 if step % 3 == 1 else step - 1


def database_step(machine: Machine, socket: Path | None = None) -> int:
    return int(machine.query(DATABASE_STEP, directory=socket)[0][0])


def apply_roles(machine: Machine, socket: Path | None = None) -> None:
    """A host that is a step behind must not revive the passwords that another has retired."""
    if database_step(machine, socket) < step_in(ETC):
        machine.query((ETC / "patroni/roles.sql").read_text(), directory=socket)
        say(f"PostgreSQL has the roles for {describe(step_in(ETC))}.")


def apply_roles_if_primary(machine: Machine) -> None:
    if step_in(ETC) and is_primary(machine.member(machine.own)):
        apply_roles(machine)


def check_services(machine: Machine, step: int) -> None:
    installed = step_in(ETC)
    if installed < step:
        raise Failure(f"it has {describe(installed)}. Install the next step there; `--rotate back` writes an earlier one")
    if prerequisite(installed) >= step:
        return
    # install.sh restarts these itself.
    units = [unit for unit in machine.units if unit not in ("cairn-upkeep", "cairn-backup", "cairn-promotion-gate")]
    running = run(["systemctl", "show", "--value", "--property=InvocationID", *units]).split()
    if set(running) & set((ETC / FILE).read_text().split()):
        raise Failure("its services still use the earlier files. Run there: sudo cairn-host restart")


def check_runs(machine: Machine, step: int) -> None:
    check_services(machine, step)
    if machine.own.database and database_step(machine) < step:
        raise Failure("PostgreSQL lacks the step's roles. At the primary, see: journalctl -u cairn-upkeep")


def require(machine: Machine, step: int) -> None:
    """This host needs no cairn-upkeep for it, so install.sh can repair the files of an interrupted run."""
    if step < 1:
        return
    try:
        check_services(machine, step)
    except Failure as failure:
        raise Failure(f"{machine.own.name} does not run {describe(step)}: {failure}") from None
    try:
        survey.require(machine, SURVEY, step, [host for host in machine.hosts if host != machine.own])
    except Failure as failure:
        raise Failure(f"cannot confirm that every host runs {describe(step)}:\n{failure}") from None


def check_order(machine: Machine) -> None:
    """Runs before an installation, with the new files."""
    installed, new = step_in(ETC), step_in(machine.etc)
    if new < installed:
        raise Failure(f"this host has {describe(installed)}, but these files have {describe(new)}. Copy its latest directory")
    if new > installed and (ETC / "host.json").exists():
        require(machine, prerequisite(new))


def report(machine: Machine) -> None:
    step = step_in(ETC)
    require(machine, step)
    say(f"Every host runs {describe(step)}." if step else "This host has the original secrets.")
