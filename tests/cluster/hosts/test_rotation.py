"""The rotation of the CA and the passwords under load, after the removal of a host."""

import time
from pathlib import Path

import load
import machines
import pytest
from machines import Host, sh
from three_hosts import (
    GENEVA,
    GLAND,
    HOSTS,
    backed_up,
    block,
    boot,
    catalog,
    copy,
    each,
    healthy,
    primary,
    restore,
)

pytestmark = pytest.mark.usefixtures("store")

# etcd, Patroni, and the HTTP and gRPC ports of SeaweedFS.
PORTS = (2379, 2380, 8008, 8080, 9333, 18080, 19333)
ROLES = {"cairn": "dbname=cairn", "postgres": "", "rewinder": "dbname=postgres", "replicator": "replication=true"}


def keep_files_of_a_removed_host() -> None:
    text = block("cluster.toml")
    Path("cluster.toml").write_text(f'{text}[[hosts]]\nname = "gland-2"\nzone = "gland"\naddress = "10.0.2.11"\n')
    sh(f"{block('init')}cp -r cluster/hosts/gland-2/etc/gateway removed; cp cluster/secrets/*-password removed")
    sh(f"scp -r removed {GENEVA.address}:")
    Path("cluster.toml").write_text(text)
    assert "The files of gland-2 stay valid until you rotate" in sh(block("init"))


def check_removed_files(are_rejected: bool) -> None:
    """The client trusts the current CA, so only the server can refuse. A password must fail even with a current certificate."""
    curl = "curl -sS --max-time 20 -o /dev/null --cacert cluster/client/ca.crt"

    def check(host: Host) -> None:
        for files, fails in (("removed", are_rejected), ("cluster/hosts/geneva-1/etc/gateway", False)):
            for port in PORTS:
                protocol = "--http2" if port > 10000 else "--http1.1"
                sh(f"{curl} {protocol} --cert {files}/host.crt --key {files}/host.key https://{host.address}:{port}/", fails)
        for files, reason in (("removed", "connection to server"), ("/etc/cairn/gateway", "FATAL")):
            for role, options in ROLES.items():
                target = f"host={host.address} user={role} {options} sslcert={files}/host.crt sslkey={files}/host.key"
                psql = f"sudo PGPASSWORD=$(cat removed/{role}-password) psql -w '{target} sslmode=require' -c 'SHOW port'"
                assert (reason if are_rejected else "5432") in GENEVA.run(psql, are_rejected)

    each(check)


def generate(step: str) -> None:
    sh(block("rotate").replace("trust", step))
    each(copy)


def install_and_restart(step: str) -> None:
    """The client reads the CA file after the command has written it."""
    generate(step)
    with load.running(f"the step {step}"):
        for host, output in zip(HOSTS, each(lambda host: host.run(block("install"))), strict=True):
            if "cairn-host restart" in output:
                host.run(block("restart"))
        assert f"Every host runs the step `{step}`" in GENEVA.run(block("check-rotation"))


def skip_ahead() -> None:
    generate("trust")
    GENEVA.run(block("install") + block("restart"))
    GLAND.run(block("install"))
    generate("switch")
    output = GENEVA.run(block("install"), fails=True)
    for message in ("gland-1: its services still use the earlier files", "lucerne-1: it has the original", "Nothing was changed"):
        assert message in output, output
    generate("back")


def cut_power_during_switch() -> None:
    generate("switch")
    with load.running("a power cut during the rotation"):
        interrupted = primary()
        interrupted.run(block("install"))
        machines.cut_power([interrupted])
        boot(interrupted)
        healthy()


@pytest.mark.timeout(2400)
def test_rotation() -> None:
    """The administrator hurries, and a host loses its power. A restore of an earlier backup then revives no password."""
    keep_files_of_a_removed_host()
    check_removed_files(are_rejected=False)
    before, kept = int(time.time()), set(load.acknowledged())
    skip_ahead()
    install_and_restart("trust")
    cut_power_during_switch()
    install_and_restart("switch")
    GLAND.run('cp -r "$HOST" earlier')
    install_and_restart("retire")
    assert "Copy its latest directory" in GLAND.run("sudo sh earlier/install.sh", fails=True)
    check_removed_files(are_rejected=True)
    assert not catalog(GENEVA)["mayLack"]
    load.verify()
    backed_up()
    each(lambda host: host.run(block("stop-catalog")))
    restore(GENEVA, f"--time @{before}")
    load.forget(set(load.acknowledged()) - kept)
    primary()
    check_removed_files(are_rejected=True)
