"""Prints the commands, flags, variables and configuration keys that the binary accepts.

Usage: command_line_names.py UNUSED_PORT

Every name is tested by running the binary, so hidden commands and synonyms pass. The help text only suggests new names to test.
No probe can start a server: the data directory is a regular file, and there is no Kubernetes configuration.
"""

import itertools
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from names import cairn, released, report

FAILURE = 1
USAGE_ERROR = 2

ADDRESS = f"127.0.0.1:{sys.argv[1]}"
# Valid values by the name that the help gives to a flag's value. Any other takes its default, or "1".
SAMPLES = {
    "ADDR": "127.0.0.1:0",
    "ADDR:PORT": "127.0.0.1:0",
    "ADDRESS": "192.0.2.1",
    "CIDR": "192.0.2.0/24",
    "CONNECTION": "host=db.example",
    "FILE": "empty",
    "NAME=DIR": "a=a",
    "NAME=VALUE": "a=a",
    "URL": "https://cairn.example",
}
# No parser accepts a byte that is not UTF-8. As a path, the value cannot be opened or created.
BAD_VALUE = "cairn-data/bad-value-\udcff"

REMOTE = {
    "CAIRN_ADMIN_ENDPOINT": f"https://{ADDRESS}",
    "CAIRN_ADMIN_CA_CERT": "authority.pem",
    "CAIRN_ADMIN_CLIENT_CERT": "service.pem",
    "CAIRN_ADMIN_CLIENT_KEY": "service.key.pem",
}
# The secrets for etcd are read only in a complete clustered configuration.
CLUSTERED_FILE = "".join(f'[[zones]]\nname = "zone{n}"\nmasters = ["127.0.0.{n}:{sys.argv[1]}"]\n' for n in (1, 2, 3))
PATRONI = {
    "CAIRN_CONFIG": "clustered.toml",
    "CAIRN_MASTER_KEY_FILE": "master-key",
    "CAIRN_POSTGRESQL": f"host=127.0.0.1 port={sys.argv[1]}",
    "CAIRN_PATRONI_ETCD": f"https://{ADDRESS}",
    "CAIRN_PATRONI_ETCD_CA": "authority.pem",
    "CAIRN_PATRONI_ETCD_CERT": "service.pem",
    "CAIRN_PATRONI_ETCD_KEY": "service.key.pem",
    "CAIRN_PATRONI_ETCD_USER": "cairn",
    "CAIRN_PATRONI_ETCD_PASSWORD_FILE": "master-key",
}
# For each command that reads variables: complete invocations that the variables are added to.
BASELINES = {
    "serve": [("serve", {"CAIRN_LISTEN": "127.0.0.1:0"})],
    "doctor": [("doctor", {"CAIRN_LISTEN": "127.0.0.1:0"}), ("doctor", {"CAIRN_LISTEN": "127.0.0.1:0", **PATRONI})],
    "admin": [("admin zone status", {}), ("admin zone status", REMOTE)],
    "status": [("status", {}), ("status", REMOTE)],
    "admin key import": [
        ("admin key import --whole-tenant", {"CAIRN_ACCESS_KEY_ID": "A" * 20, "CAIRN_SECRET_ACCESS_KEY": "s" * 40})
    ],
    "operator": [("operator", {**REMOTE, "CAIRN_S3_ENDPOINT": f"https://{ADDRESS}"})],
    "cosi": [("cosi", {**REMOTE, "CAIRN_S3_ENDPOINT": f"https://{ADDRESS}", "CAIRN_COSI_SOCKET": "cairn-data/cosi.sock"})],
    "crd": [("crd", {})],
}


def names_in_help(command: str = "", inherited: frozenset[str] = frozenset()) -> Iterator[tuple[str, str]]:
    """Yields the kind and the name of everything in the help of a command and its subcommands."""
    text = cairn(*command.split(), "--help").stdout
    options = re.findall(r"^ {2,6}(?:-\w, )?(--[\w-]+)(?: <([^>]+)>)?(.*(?:\n(?: {8}.*)?$)*)", text, re.MULTILINE)
    positionals = re.findall(r"^  <\w+>", text, re.MULTILINE)
    if command:
        yield "command", command + " 1" * len(positionals)
    for flag, value_name, description in options:
        # Some flags of `admin` are repeated in all its subcommands. One of them is enough.
        if flag in ("--help", "--version") or (flag in inherited and command != "admin zone status"):
            continue
        listed = re.findall(r"\[possible values: (.+?)\]", description)
        choices = listed[0].split(", ") if listed else re.findall(r"^ +- (\w+)", description, re.MULTILINE)
        values = choices or re.findall(r"\[default: (\S+?)\]", description) or [SAMPLES.get(value_name, "1")]
        for value in values:
            yield "flag", f"{command} {flag}={value}" if value_name else f"{command} {flag}"
        for variable in re.findall(r"\[env: (\w+)", description):
            yield "variable", f"{command} {variable}"
    for section in re.findall(r"^(?:Commands|[\w ]+ commands):\n((?:.+\n)+)", text, re.MULTILINE):
        for name in set(re.findall(r"^  (\S+)", section, re.MULTILINE)) - {"help"}:
            yield from names_in_help(f"{command} {name}".strip(), frozenset(option[0] for option in options))


def parses(arguments: str) -> bool:
    """Arguments before --help are parsed and validated."""
    return cairn(*arguments.split(), "--help").returncode == 0


def working_flags(names: set[str]) -> Iterator[str]:
    """Tests all flags of a command in one run, and one at a time only if that fails."""
    batches = defaultdict(list)
    occurrences = defaultdict(itertools.count)
    for name in sorted(names):
        command, flag = name.rsplit(" ", 1)
        batches[command, next(occurrences[name.split("=")[0]])].append(flag)
    for (command, _), flags in batches.items():
        all_parse = parses(" ".join([command, *flags]))
        yield from (f"{command} {flag}" for flag in flags if all_parse or parses(f"{command} {flag}"))


def reads_variable(name: str) -> bool:
    """A command reads a variable if a bad value causes a usage error or appears in the error message."""
    command, variable = name.rsplit(" ", 1)
    for arguments, variables in BASELINES.get(command, []):
        result = cairn(*arguments.split(), **{**variables, variable: BAD_VALUE})
        if "unknown variable" in result.stderr:
            return False
        if result.returncode == USAGE_ERROR or "bad-value" in result.stdout + result.stderr:
            return True
    return False


def accepts_configuration(settings: set[str]) -> bool:
    """Writes `TABLE.KEY = VALUE` settings to a file. A valid file gets as far as opening the data directory."""
    counts = {"zones": 3, "additional_databases": 1, "oidc_issuers": 1}
    tables = {table: [] for table in counts}
    lines = []
    for setting in sorted(settings):
        table, _, rest = setting.partition("[].")
        tables.get(table, lines).append(rest or setting)
    for table, count in counts.items():
        for number in range(1, count + 1) if tables[table] else ():
            lines += [f"[[{table}]]", *(line.replace("{n}", str(number)) for line in tables[table])]
    Path("cairn.toml").write_text("\n".join(lines).replace("{port}", sys.argv[1]))
    result = cairn("serve", "--config", "cairn.toml")
    if result.returncode != FAILURE and not any("no_such_key" in line for line in lines):
        print(result.stderr, file=sys.stderr)
    return result.returncode == FAILURE


def main() -> None:
    Path("cairn-data").touch()
    Path("empty").touch()
    Path("bucket.yaml").write_text("apiVersion: apps.cozystack.io/v1alpha1\nkind: Bucket\nmetadata: {name: photos}\n")
    Path("clustered.toml").write_text(CLUSTERED_FILE)
    Path("master-key").touch(0o600)
    Path("master-key").write_text("0f" * 32)
    Path("service.key.pem").chmod(0o600)
    candidates = {kind: released(kind) for kind in ("command", "flag", "variable")}
    for kind, name in names_in_help():
        candidates[kind].add(name)

    # Each probe must be able to fail.
    assert not parses("admin no-such-command")
    assert not parses("serve --no-such-flag")
    assert not any(reads_variable(f"{command} CAIRN_NO_SUCH_VARIABLE") for command in BASELINES)

    report("command", filter(parses, candidates["command"]))
    report("flag", working_flags(candidates["flag"]))
    report("variable", filter(reads_variable, candidates["variable"]))
    # One file cannot have both kinds of witness.
    for kind in ("config-embedded", "config-clustered", "config-patroni", "config-cloudnativepg"):
        settings = released(kind)
        assert not accepts_configuration(settings | {"s3.no_such_key = 1"})
        report(kind, settings if accepts_configuration(settings) else ())


if __name__ == "__main__":
    main()
