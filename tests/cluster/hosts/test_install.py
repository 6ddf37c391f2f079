"""The installation of three hosts, who can reach their ports, and later runs of `install.sh`."""

import json
import socket
import ssl
from pathlib import Path
from typing import Any

import load
import pytest
from harness import eventually
from machines import WAIT_SECONDS, Host, sh
from three_hosts import (
    GENEVA,
    GLAND,
    HOSTS,
    LUCERNE,
    backed_up,
    block,
    copy,
    each,
    follow_steps,
    new_cluster,
    protected,
    start_clients,
    use_binary,
)


@pytest.mark.usefixtures("empty_hosts")
def test_installation() -> None:
    use_binary()
    new_cluster(block("backup-path.toml"))
    output = GENEVA.run(block("install"), fails=True)
    assert "patroni is not installed. Install the package patroni" in output and "weed is not installed" in output, output
    GENEVA.run("test ! -e /etc/cairn")
    sh(f"scp -r cluster/hosts/gland-1 {GENEVA.address}:")
    assert "this machine lacks its address" in GENEVA.run("sudo sh gland-1/install.sh", fails=True)
    each(lambda host: host.run(block("packages")))
    package = "/usr/lib/python3/dist-packages/etcd"
    GENEVA.run(f"sudo mv {package} {package}.hidden")
    assert "cannot use etcd" in GENEVA.run(block("install"), fails=True)
    GENEVA.run(f"sudo mv {package}.hidden {package}")
    assert all("waits for the database hosts" in output for output in each(lambda host: host.run(block("install")), HOSTS[:2]))
    assert "waits for" not in LUCERNE.run(block("install"))
    start_clients()
    backed_up()
    protected()
    assert GENEVA.run("systemd-analyze verify /etc/systemd/system/cairn*.service") == ""
    assert "is up to date" in GENEVA.run(block("install"))
    assert "Leader" in GENEVA.run(block("members"))
    assert "The catalog can be restored up to" in GENEVA.run(block("backup-status"))
    doctor = "cairn doctor --json --config /etc/cairn/cairn.toml || true"
    # The findings on latency depend on the machine's load.
    timed = ("cluster", "database")
    reports = [json.loads(GENEVA.run(f"sudo -u {user} {doctor}"))["findings"] for user in ("root", "cairn")]
    levels = [[(one["check"], one["level"]) for one in report if one["check"] not in timed] for report in reports]
    assert levels[0] == levels[1] and {level for _, level in levels[0]} == {"good"}, reports
    assert GENEVA.run("sudo find /tmp /var/tmp -name 'weed*'") == ""
    assert not sh("grep -rl 'Hello, Cairn' hosts/share || true")
    # Compression alone can hide that text, so each WAL segment must also have the header of an encrypted file.
    segments = Path("hosts/share").glob("*/archive/**/*.zst")
    assert {segment.read_bytes()[:8] for segment in segments} == {b"Salted__"}


@pytest.mark.usefixtures("store")
def test_access() -> None:
    """Only S3 and PostgreSQL, which check a secret, accept a client without a certificate. Only /readyz needs no TLS."""
    listeners = [line.split()[3] for line in GLAND.run("ss -Htln").splitlines()]
    ports = sorted(int(address.split(":")[1]) for address in listeners if address.startswith(GLAND.address))
    assert ports == [2379, 2380, 5432, 8008, 8080, 8081, 9000, 9001, 9003, 9333, 18080, 18081, 19333]
    for port in ports:
        sh(f"curl --fail --max-time 5 http://{GLAND.address}:{port}/", fails=True)
        if port not in (9000, 5432):
            # The client accepts any certificate, so that only the server can refuse the connection.
            sh(f"curl --max-time 5 --insecure https://{GLAND.address}:{port}/", fails=True)
    sh(f"curl --fail --max-time 5 http://{GLAND.address}:9001/readyz")
    with_header = f"curl --max-time 5 --insecure --haproxy-protocol https://{GLAND.address}:9003/"
    assert "AccessDenied" in sh(with_header), "the workstation is the load balancer"
    assert "no encryption" in GENEVA.run(f"psql -w 'host={GLAND.address} user=cairn sslmode=disable'", fails=True)
    assert GLAND.run("find /etc/cairn -mindepth 1 -maxdepth 1 -type d -perm /o=rwx") == ""


def certificate(host: Host) -> Any:
    context = ssl.create_default_context(cafile="cluster/client/ca.crt")
    with context.wrap_socket(socket.create_connection((host.address, 9000)), server_hostname="s3.example.org") as connection:
        return connection.getpeercert()


@pytest.mark.usefixtures("store")
def test_changes() -> None:
    """A new disk and a renewed certificate restart nothing."""
    processes = "systemctl show --value -p MainPID cairn cairn-etcd cairn-patroni cairn-master cairn-volume-1"
    before, old = each(lambda host: host.run(processes)), certificate(GLAND)
    assert ssl.cert_time_to_seconds(old["notAfter"]) - ssl.cert_time_to_seconds(old["notBefore"]) <= 825 * 86400
    sh("""rm cluster/secrets/s3-gland-1.pem; sed -i 's|"/mnt/disk2"|&, "/mnt/disk3"|' cluster.toml""")
    with load.running("a new disk and certificate"):
        assert "restart" not in follow_steps()
        eventually(
            "the gateway has the new certificate", lambda: certificate(GLAND)["serialNumber"] != old["serialNumber"], WAIT_SECONDS
        )
    assert before == each(lambda host: host.run(processes))
    each(lambda host: host.run("systemctl is-active cairn-volume-3"))


@pytest.mark.usefixtures("store")
def test_mistakes() -> None:
    """The package's default file must not start an empty store, and the script must report a service that does not work."""
    copy(GENEVA)
    GENEVA.run("echo 'data = \"/var/lib/cairn\"' | sudo tee /etc/cairn/cairn.toml")
    GENEVA.run("sudo systemctl restart cairn", fails=True)
    GENEVA.run("sudo journalctl -u cairn | grep 'is not the generated file'")
    for unit, setting, message in (
        ("cairn", "Environment=CAIRN_LOG_FORMAT=none", "cairn does not stay running"),
        ("cairn-patroni", "Environment=PATRONI_POSTGRESQL_BIN_DIR=/missing", "PostgreSQL does not run"),
    ):
        file = f"/etc/systemd/system/{unit}.service.d/broken.conf"
        GENEVA.run(f"sudo systemctl stop {unit}; printf '[Service]\\n{setting}\\n' | sudo install -D /dev/stdin {file}")
        assert message in GENEVA.run(block("install"), fails=True)
        GENEVA.run(f"sudo rm {file}")
    GENEVA.run('echo other | tee "$HOST/etc/gateway/postgresql-password" "$HOST/etc/gateway/ca.crt"')
    output = GENEVA.run(block("install"), fails=True)
    assert "has another database password" in output and "has another CA certificate" in output, output
    # An administrator who has lost the output directory must not replace the master key.
    sh(f"cairn cluster init --output again; scp -r again/hosts/geneva-1 {GENEVA.address}:")
    assert "its original output directory" in GENEVA.run(block("install"), fails=True)
