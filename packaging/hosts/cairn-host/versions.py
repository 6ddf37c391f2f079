"""The versions that work together, and this host's installations of PostgreSQL. `cairn doctor` reads the same table."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import etcd
from machine import PROGRAMS, Failure, Machine, run, say, sync

TABLE: dict[str, Any] = json.loads(Path(__file__).with_name("versions.json").read_text())
DOTTED_BUCKET = "a dot in the bucket's name"
# A link for each major version whose programs are in neither Debian's nor Red Hat's place.
LINKS = PROGRAMS / "postgresql-versions"
# Followed by a system identifier. An upgrade and a restore record that cluster's major version before any server runs it.
MAJOR_KEYS = "/cairn/postgresql-version/"


def numbers(text: str) -> tuple[int, ...]:
    """The first version in a program's output."""
    found = re.search(r"\d+(\.\d+)+", text) or re.search(r"\d+", text)
    return tuple(map(int, found[0].split("."))) if found else (0,)


def problem(program: str, version: str, cases: list[str]) -> str | None:
    """Why this version does not work. A case is a key of `minimum_with`."""
    row = TABLE[program]
    minimums = {"Cairn": row["minimum"]} | {case: least for case, least in row.get("minimum_with", {}).items() if case in cases}
    case = max(minimums, key=lambda case: numbers(minimums[case]))
    if numbers(version) >= numbers(minimums[case]):
        return None
    return f"{program} has version {'.'.join(map(str, numbers(version)))}, and {case} needs {minimums[case]} or later"


def warning(program: str, version: str) -> str | None:
    row, own = TABLE[program], numbers(version)
    if "newest" in row and own[0] > int(row["newest"]):
        return f"this release of Cairn supports {program} up to {row['newest']}, not {own[0]}"
    fixed = next((fixed for fixed in row.get("fixed_in", []) if own[:2] <= numbers(fixed)[:2]), None)
    if fixed and own < numbers(fixed):
        return f"{program} before {fixed} has {row['fault']}. Upgrade it"
    return None


def of_pgbackrest() -> str:
    return run([PROGRAMS / "pgbackrest", "version"])


def programs_of(major: int) -> Path:
    """The directory of a major version's programs."""
    places = [f"{PROGRAMS}/postgresql", f"{LINKS}/{major}", f"/usr/lib/postgresql/{major}/bin", f"/usr/pgsql-{major}/bin"]
    for place in map(Path, places):
        if major_in(place) == major:
            return place.resolve()
    raise Failure(f"PostgreSQL {major} is not installed. Install the package postgresql-{major} (Debian, Ubuntu)")


def major_in(programs: Path) -> int | None:
    return numbers(run([programs / "postgres", "--version"]))[0] if (programs / "postgres").exists() else None


def cluster_major(machine: Machine) -> int | None:
    """`None` before the cluster exists, or while no server can tell."""
    system = etcd.get(machine, etcd.PATRONI_KEYS + "initialize")
    if not system:
        return None
    if recorded := etcd.get(machine, MAJOR_KEYS + system):
        return int(recorded)
    for member in map(machine.member, machine.other_first_hosts):
        if member.get("database_system_identifier") == system and "server_version" in member:
            return int(member["server_version"]) // 10000
    return None


def needed_major(machine: Machine) -> int | None:
    file = machine.database / "data/PG_VERSION"
    return numbers(file.read_text())[0] if file.exists() else cluster_major(machine)


def select_programs(machine: Machine) -> None:
    """Runs before Patroni."""
    current = PROGRAMS / "postgresql"
    had, major = major_in(current), needed_major(machine)
    if major is not None and major != had:
        if had:
            link(LINKS / str(had), current.resolve())
        link(current, programs_of(major))
        say(f"This host now runs PostgreSQL {major}.")


def link(name: Path, target: Path) -> None:
    name.parent.mkdir(exist_ok=True)
    new = name.with_suffix(".new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.rename(name)
    sync(name.parent)
