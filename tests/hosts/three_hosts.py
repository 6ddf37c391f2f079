"""Follows the pages on hosts with three Debian 13 systems.

It runs in a directory with the pages' blocks as files. `prepare` needs the machine's network, and `run` its own namespaces.
Each scenario continues with the store that the one before has left. CAIRN_TEST_SCENARIOS selects some by parts of their names.
"""

import datetime
import json
import os
import re
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import load
import machines
from machines import WORKSTATION, Host, eventually, sh

REPOSITORY = Path(__file__).parents[2]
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


def use_version(binary: str, version: str) -> None:
    machines.build_package(REPOSITORY, binary, version)
    sh('ln -sfn "$BINARY" bin/cairn', BINARY=binary)


def copy(host: Host) -> None:
    host.run('rm -rf "$HOST" cairn_*.deb')
    sh(block("copy"), HOST=host.name, ADDRESS=host.address)


def boot(host: Host) -> None:
    host.power_on()
    eventually(lambda: host.run("true"))


def sql(host: Host, statement: str) -> str:
    return host.run(f"cd /; sudo -u postgres psql -XAtq -h {DATABASE} -c {shlex.quote(statement)}").strip()


def primary() -> Host:
    """Waits for a primary and two synchronous standbys, as PostgreSQL itself reports them."""
    standbys = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'"

    def find() -> Host | None:
        command = f"cd /; sudo -u postgres psql -XAtq -h {DATABASE} -c {shlex.quote(standbys)} || true"
        return next((host for host in HOSTS if host.run(command).strip() == "2"), None)

    return eventually(find, 360)


def others(host: Host) -> list[Host]:
    return [other for other in HOSTS if other != host]


def healthy() -> None:
    primary()
    each(lambda host: eventually(lambda: host.run(block("wait"))))


def catalog(host: Host) -> Any:
    return json.loads(host.run(f"{ADMIN} --json catalog status"))


def restorable_to(host: Host) -> float:
    point = catalog(host).get("backup", {}).get("restorableTo")
    return datetime.datetime.fromisoformat(point).timestamp() if point else 0


def backed_up(seconds: float = 300) -> None:
    now = time.time()
    eventually(lambda: restorable_to(GENEVA) > now, seconds)


def old_directories(host: Host) -> list[str]:
    return [name for name in host.run(f"sudo ls {DATABASE}").split() if name.startswith("data.old-")]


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
    return steps


def new_cluster(settings: str) -> None:
    machines.remove(HOSTS)
    sh("pkill -x haproxy || true; rm -rf cluster acknowledged hosts/share/*")
    Path("cluster.toml").write_text(block("example.toml") + settings)
    sh(block("init"))
    for host in HOSTS:
        host.erase(with_disks=True)
    each(boot)
    each(copy)


def start_clients() -> None:
    healthy()
    assert "Hello, Cairn" in sh(block("use"))
    configuration = Path("cluster/haproxy.cfg").read_text().replace("/etc/haproxy/cairn-ca.crt", "cluster/client/ca.crt")
    Path("haproxy.cfg").write_text(configuration)
    sh("haproxy -D -f haproxy.cfg >/dev/null 2>&1")
    load.put(load.client())


def installation() -> None:
    use_version(os.environ["BINARY_UNDER_TEST"], "0.4.0")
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
    assert all("waits for the first hosts" in output for output in each(lambda host: host.run(block("install")), HOSTS[:2]))
    assert "waits for" not in LUCERNE.run(block("install"))
    start_clients()
    backed_up()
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


def access() -> None:
    """Only S3 and PostgreSQL, which check a secret, accept a client without a certificate. Nothing accepts one without TLS."""
    listeners = [line.split()[3] for line in GLAND.run("ss -Htln").splitlines()]
    ports = sorted(int(address.split(":")[1]) for address in listeners if address.startswith(GLAND.address))
    assert ports == [2379, 2380, 5432, 8008, 8080, 8081, 9000, 9333, 18080, 18081, 19333]
    for port in ports:
        sh(f"curl --fail --max-time 5 http://{GLAND.address}:{port}/", fails=True)
        if port not in (9000, 5432):
            sh(f"curl --max-time 5 --cacert cluster/client/ca.crt https://{GLAND.address}:{port}/", fails=True)
    assert "no encryption" in GENEVA.run(f"psql -w 'host={GLAND.address} user=cairn sslmode=disable'", fails=True)
    assert GLAND.run("find /etc/cairn -mindepth 1 -maxdepth 1 -type d -perm /o=rwx") == ""


def certificate(host: Host) -> Any:
    context = ssl.create_default_context(cafile="cluster/client/ca.crt")
    with context.wrap_socket(socket.create_connection((host.address, 9000)), server_hostname="s3.example.org") as connection:
        return connection.getpeercert()


def changes() -> None:
    """A new disk and a renewed certificate restart nothing."""
    processes = "systemctl show --value -p MainPID cairn cairn-etcd cairn-patroni cairn-master cairn-volume-1"
    before, old = each(lambda host: host.run(processes)), certificate(GLAND)
    assert ssl.cert_time_to_seconds(old["notAfter"]) - ssl.cert_time_to_seconds(old["notBefore"]) <= 825 * 86400
    sh("""rm cluster/secrets/s3-gland-1.pem; sed -i 's|"/mnt/disk2"|&, "/mnt/disk3"|' cluster.toml""")
    with load.running("a new disk and certificate"):
        assert "restart" not in follow_steps()
        eventually(lambda: certificate(GLAND)["serialNumber"] != old["serialNumber"])
    assert before == each(lambda host: host.run(processes))
    each(lambda host: host.run("systemctl is-active cairn-volume-3"))


def reboots() -> None:
    """All three are told at once, and take turns."""

    def reboot(host: Host) -> None:
        init = host.init()
        output = subprocess.run(host.ssh(block("reboot")), capture_output=True, text=True).stdout
        assert "Rebooting" in output, output
        eventually(lambda: host.init() not in (None, init))
        eventually(lambda: host.run("sudo journalctl -u cairn-upkeep | grep 'maintenance of this host has ended'"))

    with load.running("a reboot of each host"):
        each(reboot)
        healthy()


def upgrades() -> None:
    use_version(os.environ["BINARY_UNDER_TEST"], "0.4.0+1")
    each(copy)
    with load.running("an upgrade of Cairn"):
        each(lambda host: host.run(block("upgrade-cairn")))
    with load.running("upgrades of SeaweedFS and PostgreSQL"):
        assert "Moving the PostgreSQL primary" in primary().run(block("upgrade-postgresql"))
        GLAND.run(block("upgrade-seaweedfs"))
        assert "false exited with 1" in GLAND.run("sudo cairn-host maintain false", fails=True)
        healthy()


def can_stop() -> None:
    """Each part alone says no. The zone that has the fault can still stop."""
    first = primary()
    faulty, other = others(first)
    reasons = {"cairn-etcd": "etcd members", "cairn-patroni": "PostgreSQL servers", "cairn-master": "not healthy"}
    for unit, reason in reasons.items():
        eventually(lambda: first.run(f"{ADMIN} zone can-stop {other.zone}"))
        faulty.run(f"sudo systemctl stop {unit}")
        eventually(lambda reason=reason: reason in first.run(f"{ADMIN} zone can-stop {other.zone}", fails=True), 30)
        assert "Nothing was stopped" in other.run("sudo cairn-host restart --timeout 1s", fails=True)
        eventually(lambda: first.run(f"{ADMIN} zone can-stop {faulty.zone}"), 60)
        faulty.run(f"sudo systemctl start {unit}")
    healthy()


def partition() -> None:
    """The old primary has WAL that the others lack."""
    with load.running("a partition of the primary"):
        old = primary()
        old.connect(False)
        eventually(lambda: catalog(others(old)[0]).get("primary", {}).get("host") not in (None, old.address))
        time.sleep(30)
        old.connect(True)
        healthy()
    assert not any(name.endswith("stuck") for name in old_directories(old))
    journal = primary().run("sudo journalctl -u cairn-patroni")
    assert "host.key` exited with 0" in journal and "Cannot read the leader lock" not in journal


def long_outage() -> None:
    """A standby misses more WAL than is kept."""
    first = primary()
    away = others(first)[0]
    assert "member_slots_ttl: 30d" in first.run(f"{PATRONICTL} show-config")
    first.run(f"{PATRONICTL} edit-config --force -p max_slot_wal_keep_size=64MB -p wal_keep_size=16MB")
    with load.running("a standby that misses more WAL than is kept"):
        machines.cut_power([away])
        oldest = "SELECT min(name) FROM pg_ls_waldir() WHERE length(name) = 24 AND name LIKE "
        oldest += "left(pg_walfile_name(pg_current_wal_lsn()), 8) || '%'"
        needed = sql(first, "SELECT pg_walfile_name(pg_current_wal_lsn())")
        eventually(lambda: sql(first, "SELECT pg_switch_wal(); CHECKPOINT") and sql(first, oldest) > needed)
        # While a review is pending, the old directory stays where it is.
        first.run(f"{ADMIN} catalog restored")
        boot(away)
        eventually(lambda: away.run("sudo journalctl -u cairn-upkeep | grep 'the catalog needs a review'"))
        assert old_directories(away) == []
        first.run(f"{ADMIN} catalog reviewed {catalog(first)['generation']}")
        healthy()
    assert len(old_directories(away)) == 1
    eventually(lambda: sql(first, "SELECT count(*) FROM pg_replication_slots WHERE active AND wal_status <> 'lost'") == "2")
    first.run(f"{PATRONICTL} edit-config --force -p max_slot_wal_keep_size=4GB -p wal_keep_size=256MB")


def reinstallation() -> None:
    with load.running("the reinstallation of a first host"):
        host = primary()
        machines.cut_power([host])
        host.erase(with_disks=False)
        boot(host)
        copy(host)
        host.run(block("packages"))
        assert "add --rejoin" in host.run(block("install"), fails=True)
        assert "Replaced the etcd member" in host.run(block("rejoin"))
        assert "its member stays" in host.run(block("rejoin"))
        healthy()
        eventually(lambda: host.run(f"{ADMIN} zone can-stop {others(host)[0].zone}"))


def power_cut() -> None:
    with load.running("a power cut of all three", may_fail=True):
        time.sleep(5)
        machines.cut_power(HOSTS)
        began = time.monotonic()
        for host in HOSTS:
            host.power_on()
    eventually(lambda: sh(f"curl --fail --cacert cluster/client/ca.crt https://{WORKSTATION}/minio/health/ready"))
    load.put(load.client())
    print(f"measured: the first write succeeded {time.monotonic() - began:.0f} s after the power returned", flush=True)
    healthy()
    # No gateway has outlived the cut, so none can confirm that a new primary has every commit (P5).
    status = catalog(GENEVA)
    assert status["generation"] == status["reviewed"] and status["mayLack"] == ("unattested" in status), status
    if status["mayLack"]:
        review(GENEVA)


def dead_repository() -> None:
    """WAL is dropped before it fills the disk. The report never covers the gap."""
    backed_up()
    first = primary()
    limit = "/etc/cairn/backup/conf.d/wal-limit.conf"
    first.run(f"sudo cp {limit} limit; sudo sed -i 's/=.*/=48MiB/' {limit}")
    with load.running("a dead repository"):
        sh("chmod 0 hosts/share")
        died = time.time()
        for _ in range(8):
            sql(first, "SELECT pg_switch_wal()")
            time.sleep(1)
        eventually(lambda: int(sql(first, "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'")) <= 4)
        assert restorable_to(first) <= died
        first.run(f"sudo cp limit {limit}")
        sh("chmod 755 hosts/share")
        backed_up()
    first.run("sudo journalctl -u cairn-backup | grep 'because the repository lacks the WAL segment'")


def backup_test() -> None:
    files = "find hosts/share -name '*.history' | sort"
    before = sh(files)
    with load.running("a test of the backup"):
        assert "The backup is good" in GLAND.run(block("test-backup"))
    assert sh(files) == before and not catalog(GLAND)["mayLack"]
    assert GLAND.run("ls -d /var/lib/cairn-backup-test* 2>/dev/null || true") == ""


def restore(host: Host, options: str, starts: list[Host]) -> None:
    """Runs the restore in a terminal, and responds to it as the page says."""
    command = host.ssh(f"{block('restore-catalog').strip()} {options}", terminal=True)
    with subprocess.Popen(["timeout", "600", *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        output = ""
        for line in process.stdout:
            output += line
            if "Later writes disappear" in line:
                print("yes", file=process.stdin, flush=True)
            if "The catalog is restored" in line:
                each(lambda other: other.run(block("start-catalog")), starts)
    assert process.returncode == 0 and "cairn admin catalog reviewed" in output, output
    assert catalog(host)["mayLack"]


def review(host: Host) -> None:
    host.run(f"{ADMIN} audit")
    host.run(ADMIN + re.search(r"cairn admin( catalog reviewed .*)", host.run(block("backup-status")))[1])
    # A volume with a seal that the backup lacks is quarantined until the gateways' sessions have rotated.
    host.run(f"{ADMIN} zone wait --timeout 14m")


def restore_to_a_time() -> None:
    """The administrator goes back too far, and tries again. One host is off meanwhile, with the newest old catalog."""
    s3, times, keys = load.client(), [], []
    for _ in range(3):
        keys.append(load.put(s3))
        time.sleep(2)
        times.append(int(time.time()))
        time.sleep(2)
    backed_up()
    off = primary()
    one, other = others(off)
    assert "Nothing was changed" in one.run("sudo cairn-host restore-catalog --yes", fails=True)
    before = old_directories(off)
    machines.cut_power([off])
    each(lambda host: host.run(block("stop-catalog")), [one, other])
    assert "--powered-off" in one.run("sudo cairn-host restore-catalog --yes", fails=True)
    restore(one, f"--time @{times[0]} --powered-off {off.name}", [other])
    assert load.present() & set(keys) == {keys[0]}
    boot(off)
    primary()
    assert len(old_directories(off)) == len(before) + 1 and load.present() & set(keys) == {keys[0]}
    each(lambda host: host.run(block("stop-catalog")))
    # After a power cut, the lock of the socket can name a process that has got the old server's ID.
    one.run("sudo systemd-run --uid=postgres --unit=unrelated sleep 900")
    one.run(f"sudo systemctl show --value -p MainPID unrelated | sudo -u postgres tee {DATABASE}/.s.PGSQL.5432.lock")
    restore(other, f"--time '{time.strftime('%F %T UTC', time.gmtime(times[1]))}'", others(other))
    assert load.present() & set(keys) == set(keys[:2])
    load.forget({keys[2]})
    review(other)
    healthy()


def start_outside_store() -> None:
    Path("backup-credentials").write_text("aws_access_key_id = OUTSIDESTORE\naws_secret_access_key = outside/store+secret\n")
    sh(
        f"""openssl req -x509 -newkey rsa:2048 -nodes -keyout backup.key -out backup-ca.crt -days 2 \
            -subj /CN=backup.example.net -addext subjectAltName=DNS:backup.example.net,IP:{WORKSTATION}
        export CAIRN_ROOT_ACCESS_KEY_ID=OUTSIDESTORE CAIRN_ROOT_SECRET_ACCESS_KEY=outside/store+secret
        cairn serve --data outside --listen {WORKSTATION}:9443 --console-listen off \
            --tls-cert backup-ca.crt --tls-key backup.key >outside.log 2>&1 &"""
    )
    key = {"AWS_ACCESS_KEY_ID": "OUTSIDESTORE", "AWS_SECRET_ACCESS_KEY": "outside/store+secret"}
    eventually(lambda: sh(f"aws --ca-bundle backup-ca.crt --endpoint-url https://{WORKSTATION}:9443 s3 mb s3://backups", **key))


def lost_catalog() -> None:
    """All three copies are destroyed under load, and the backup is in an outside bucket."""
    start_outside_store()
    bucket = block("backup-bucket.toml").replace("example.net", "example.net:9443")
    Path("cluster.toml").write_text(block("cluster.toml").split("[backup]")[0] + bucket)
    with load.running("a change of the repository"):
        follow_steps()
        backed_up()
    with load.running("the loss of the catalog", may_fail=True):
        time.sleep(70)
        each(lambda host: host.run(f"sudo systemctl kill -s STOP cairn-patroni; sudo sh -c 'rm -r {DATABASE}/data*'"))
        destroyed = time.time()
        each(lambda host: host.run("sudo systemctl kill -s KILL cairn-patroni; sudo systemctl stop cairn"))
    each(lambda host: host.run(block("stop-catalog")))
    restore(LUCERNE, "", others(LUCERNE))
    assert each(old_directories) == [[], [], []]
    times = load.acknowledged()
    lost = set(times) - load.present()
    age = destroyed - min((times[key] for key in lost), default=destroyed)
    print(f"measured: {load.verify(destroyed - 60)} objects restored; the oldest lost write was {age:.0f} s old", flush=True)
    load.forget(lost)
    review(LUCERNE)
    healthy()
    backed_up()
    assert "The backup is good" in GENEVA.run(block("test-backup"))


def mistakes() -> None:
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


def from_the_last_release() -> None:
    use_version(os.environ["RELEASED_BINARY"], "0.3.0")
    new_cluster("")
    each(lambda host: host.run(block("packages") + block("install")))
    # In that release, a Patroni that starts before the third member of etcd waits for ever.
    eventually(lambda: all(host.run("sudo journalctl -u cairn-etcd | grep 'cluster version.*3.5'") for host in HOSTS))
    stuck = "if sudo journalctl -u cairn-patroni | grep '404 page'; then sudo systemctl restart cairn-patroni; fi"
    each(lambda host: host.run(stuck))
    start_clients()
    use_version(os.environ["BINARY_UNDER_TEST"], "0.4.0")
    with load.running("an upgrade from 0.3.0"):
        for host in HOSTS:
            copy(host)
            host.run("sudo apt-get install --yes -o Dpkg::Options::=--force-confold ./cairn_*.deb")
            healthy()
        assert "No backup of the catalog is known" in GENEVA.run(block("check"), fails=True)
        Path("cluster.toml").write_text(block("cluster.toml") + block("backup-path.toml"))
        follow_steps()
        GENEVA.run(f"{ADMIN} upgrade finalize")
        backed_up()
    assert "member_slots_ttl: 30d" in GENEVA.run(f"{PATRONICTL} show-config")


SCENARIOS = [
    *(access, changes, reboots, upgrades, can_stop, partition, long_outage, reinstallation, power_cut),
    *(dead_repository, backup_test, restore_to_a_time, lost_catalog, mistakes, from_the_last_release),
]


def prepare() -> None:
    shutil.copy("cluster.toml", "example.toml")
    shutil.copy(os.environ["WEED"], "weed")
    machines.build_root(block("packages").splitlines()[0].split("./cairn_*.deb")[1].split())


def run() -> None:
    wanted = os.environ.get("CAIRN_TEST_SCENARIOS", "").split(",")
    selected = [scenario for scenario in SCENARIOS if any(part in scenario.__name__ for part in wanted)]
    machines.create_network(HOSTS)
    try:
        for scenario in [installation] * (selected != [from_the_last_release]) + selected:
            began = time.monotonic()
            scenario()
            print(f"ok {scenario.__name__}: {load.verify()} objects read back, {time.monotonic() - began:.0f} s", flush=True)
    finally:
        for host in HOSTS:
            with open(f"{host.name}.log", "w") as log:
                subprocess.run(host.ssh("sudo journalctl --no-pager --merge"), stdout=log)
        machines.remove(HOSTS)
        shutil.rmtree("root")


if __name__ == "__main__":
    {"prepare": prepare, "run": run}[sys.argv[1]]()
