"""What an administrator does on three Debian 13 hosts, as the pages describe it.

The working directory has the pages' blocks as files. Each scenario runs in namespaces of its own, on new hosts.
"""

import datetime
import json
import os
import re
import shlex
import subprocess
import time
import tomllib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import load
import machines
from harness import Gateway, Sandbox, client, eventually
from machines import WAIT_SECONDS, WORKSTATION, Host, sh

REPOSITORY = Path(__file__).parents[3]
HOSTS = [Host("geneva", "10.0.1.10"), Host("gland", "10.0.2.10"), Host("lucerne", "10.0.3.10")]
GENEVA, GLAND, LUCERNE = HOSTS
ADMIN = "sudo cairn admin --config /etc/cairn/cairn.toml"
PATRONICTL = "sudo patronictl -c /etc/cairn/patroni"
DATABASE = "/var/lib/cairn-postgresql"


def block(name: str) -> str:
    return Path(name).read_text()


def each(action: Callable[[Host], Any], hosts: list[Host] = HOSTS) -> list[Any]:
    """Does something on several hosts at once."""
    with ThreadPoolExecutor(len(hosts)) as pool:
        return list(pool.map(action, hosts))


def use_binary(variable: str = "CAIRN_TEST_BINARY", suffix: str = "") -> None:
    """Packs the binary that the variable names, and puts it on the workstation's PATH. A suffix raises the package's version."""
    binary = os.environ[variable]
    sh('ln -sfn "$BINARY" bin/cairn', BINARY=binary)
    machines.build_package(REPOSITORY, binary, re.search(r"\d+\.\d+\.\d+", sh("cairn --version"))[0] + suffix)


def copy(host: Host) -> None:
    host.run('rm -rf "$HOST" cairn_*.deb')
    sh(block("copy"), HOST=host.name, ADDRESS=host.address)


def boot(host: Host) -> None:
    host.power_on()
    host.run_until_success("true")


def database() -> str:
    """PostgreSQL's directory on all hosts. It is `DATABASE` unless the cluster file names a disk for it."""
    disk = tomllib.loads(block("cluster.toml"))["hosts"][0].get("database")
    return f"{disk}/cairn-postgresql" if disk else DATABASE


def sql(host: Host, statement: str) -> str:
    return host.run(f"cd /; sudo -u postgres psql -XAtq -h {database()} -c {shlex.quote(statement)}").strip()


def primary() -> Host:
    """Waits for a primary and two synchronous standbys, as PostgreSQL itself reports them."""
    standbys = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'"

    def find() -> Host | None:
        command = f"cd /; sudo -u postgres psql -XAtq -h {database()} -c {shlex.quote(standbys)} || true"
        return next((host for host in HOSTS if host.run(command).strip() == "2"), None)

    return eventually("there is a primary with two synchronous standbys", find, 360)


def others(host: Host) -> list[Host]:
    return [other for other in HOSTS if other != host]


def healthy() -> None:
    primary()
    each(lambda host: host.run_until_success(block("wait")))


def catalog(host: Host) -> Any:
    return json.loads(host.run(f"{ADMIN} --json catalog status"))


def protected() -> Host:
    """Waits until the promotion gate has approved the primary, and the gateways obey it. Returns the primary."""

    def approved() -> Host | None:
        host = primary()
        gate = catalog(host)["gate"]
        return host if gate["state"] == "protected" and gate.get("server") == host.name else None

    return eventually("the gate has approved the primary", approved, WAIT_SECONDS)


def restorable_to(host: Host) -> float:
    point = catalog(host).get("backup", {}).get("restorableTo")
    return datetime.datetime.fromisoformat(point).timestamp() if point else 0


def backed_up(seconds: float = 300) -> None:
    now = time.time()
    eventually("the backup has reached the present", lambda: restorable_to(GENEVA) > now, seconds)


def old_directories(host: Host) -> list[str]:
    return [name for name in host.run(f"sudo ls {database()}").split() if name.startswith("data.old-")]


def follow_steps() -> str:
    """Runs `cairn cluster init` again, and does what it prints."""
    steps = sh(block("init"))
    for host in HOSTS:
        if f"sudo sh {host.name}/install.sh" in steps:
            copy(host)
            output = host.run(block("install"))
            assert ("cairn-host restart" in output) == (f"On {host.name}: sudo cairn-host restart" in steps), output + steps
        for command in re.findall(rf"On {host.name}: (.*)", steps):
            host.run(command)
    if "Update the load balancers" in steps:
        start_balancer("-sf " + Path("haproxy.pid").read_text().strip())
    return steps


def new_cluster(settings: str) -> None:
    text = block("cluster.toml") + settings
    if "load_balancers" not in sh("cairn cluster init --help"):
        text = text.replace("load_balancers", "# load_balancers")
    Path("cluster.toml").write_text(text)
    sh(block("init"))
    for host in HOSTS:
        host.erase(with_disks=True)
    each(boot)
    each(copy)


def start_balancer(options: str = "") -> None:
    # The files of releases up to 0.4.0 name the CA.
    configuration = Path("cluster/haproxy.cfg").read_text().replace("/etc/haproxy/cairn-ca.crt", "cluster/client/ca.crt")
    Path("haproxy.cfg").write_text(configuration)
    sh(f"haproxy -D -f haproxy.cfg -p haproxy.pid {options} >/dev/null 2>&1")


def start_outside_store() -> str:
    """Runs another store on the workstation. Returns the table `[backup]` for its bucket."""
    Path("backup-credentials").write_text("aws_access_key_id = OUTSIDESTORE\naws_secret_access_key = outside/store+secret\n")
    sh(
        f"""openssl req -x509 -newkey rsa:2048 -nodes -keyout backup.key -out backup-ca.crt -days 2 \
            -subj /CN=backup.example.net -addext subjectAltName=DNS:backup.example.net,IP:{WORKSTATION}"""
    )
    command = f"cairn serve --data outside --listen {WORKSTATION}:9443 --tls-cert backup-ca.crt --tls-key backup.key"
    key = ("OUTSIDESTORE", "outside/store+secret")
    Gateway(Sandbox("outside", Path.cwd()), "outside", command, port=9443, key=key)
    client(f"https://{WORKSTATION}:9443", attempts=5, key=key, ca="backup-ca.crt").create_bucket(Bucket="backups")
    return block("backup-bucket.toml").replace("example.net", "example.net:9443")


def start_clients() -> None:
    healthy()
    assert "Hello, Cairn" in sh(block("use"))
    start_balancer()
    load.put(load.client())


def install(variable: str = "CAIRN_TEST_BINARY") -> None:
    """Follows the getting-started page on empty hosts, with a backup to the shared directory."""
    use_binary(variable)
    new_cluster(block("backup-path.toml"))
    each(lambda host: host.run(block("packages")))
    each(lambda host: host.run(block("install")), [GENEVA, GLAND])
    LUCERNE.run(block("install"))
    start_clients()
    backed_up()


def restore(host: Host, options: str = "") -> str:
    """Runs the restore in a terminal, and confirms it. Returns the command that it prints for the end of the review."""
    command = host.ssh(f"{block('restore-catalog').strip()} {options}", terminal=True)
    with subprocess.Popen(["timeout", "600", *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        output = ""
        for line in process.stdout:
            output += line
            if "Later writes disappear" in line:
                print("yes", file=process.stdin, flush=True)
    printed = re.search(r"cairn admin catalog reviewed .*", output)
    assert process.returncode == 0 and printed, output
    assert catalog(host)["mayLack"]
    return printed[0]


def review(host: Host, command: str) -> None:
    """The restore's audit must have found no problem."""
    host.run(f"{ADMIN} data-audit status")
    assert "The catalog needs no review" in host.run(f"sudo {command}")
    # A volume with a seal that the backup lacks is quarantined until the gateways' sessions have rotated.
    host.run(f"{ADMIN} zone wait --timeout 14m")
    protected()
