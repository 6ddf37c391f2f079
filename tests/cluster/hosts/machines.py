"""Debian 13 hosts with systemd, sshd and disks of their own, on a network that reaches nothing else.

As a program, it builds the system that the hosts boot. That needs the machine's network, and the block `packages` as a file.
"""

import fcntl
import os
import shutil
import signal
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path

from harness import CommandError, eventually

# The addresses of the getting-started page. The workstation also runs the load balancer and the outside store.
WORKSTATION = "10.0.9.10"
BASE_PACKAGES = "systemd,systemd-sysv,dbus,sudo,openssh-server,ca-certificates"
# Debian 13 has no package of it. Nothing finds it here until a scenario links it.
POSTGRESQL_18 = "/opt/postgresql-18"
# EXT4_IOC_SHUTDOWN, and its flag that flushes neither data nor the journal.
SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
# The usual limit of a wait. Three hosts share the cores of one machine.
WAIT_SECONDS = 240


def sh(command: str, fails: bool = False, text: str = "", timeout: float = 900, **variables: str) -> str:
    """Runs a command on the workstation, and returns its output and errors."""
    done = subprocess.run(
        ["bash", "-eo", "pipefail", "-c", command],
        input=text,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=timeout,
        env=os.environ | variables,
    )
    if (done.returncode != 0) != fails:
        raise CommandError(f"{variables.get('COMMAND', command)}\nexit {done.returncode}:\n{done.stdout[-4000:]}")
    return done.stdout


def system() -> Path:
    """The directory with the root file system that all hosts share, and the SSH key of their administrator."""
    return Path(os.environ["CAIRN_TEST_SYSTEM"])


def build_system(packages: list[str]) -> None:
    """Creates Debian 13, unless the same script already has. The hosts reach no mirror, so apt's cache gets the packages."""
    script = f"""ssh-keygen -q -t ed25519 -N '' -f key
        mmdebstrap --variant=important --include={BASE_PACKAGES} --skip=cleanup/apt \
            --customize-hook='chroot "$1" apt-get install -y -d --install-recommends {" ".join(packages)}' trixie root
        rm -f root/etc/resolv.conf root/etc/machine-id
        touch root/etc/machine-id
        printf '127.0.0.1 localhost\\n{WORKSTATION} backup.example.net\\n' >root/etc/hosts
        chroot root useradd --create-home --shell /bin/bash --password '*' admin
        echo 'admin ALL=(ALL:ALL) NOPASSWD: ALL' >root/etc/sudoers.d/admin
        install -D -m 644 key.pub root/home/admin/.ssh/authorized_keys"""
    stamp = system() / "script"
    if not stamp.exists() or stamp.read_text() != script:
        # An interrupted mmdebstrap can leave the machine's /dev mounted in the root.
        fresh = 'rm -rf --one-file-system "$SYSTEM"; mkdir -p "$SYSTEM"; cd "$SYSTEM"'
        sh(f"{fresh}\n{script}", timeout=1800, SYSTEM=str(system()))
        stamp.write_text(script)
    create = "micromamba create --yes --quiet --override-channels --channel conda-forge --always-copy postgresql==18.6"
    if not Path(f"{system()}/root{POSTGRESQL_18}/bin/postgres").exists():
        sh(f'{create} --prefix "$SYSTEM/root{POSTGRESQL_18}" --relocate-prefix {POSTGRESQL_18}', SYSTEM=str(system()))


def build_package(repository: Path, binary: str, version: str) -> None:
    """Packs a binary with the project's maintainer scripts. `cargo xtask dist` takes only a static one."""
    sh(
        f"""rm -rf package cairn_*.deb
        install -D "$BINARY" package/usr/bin/cairn
        install -D -m 644 "$FILES/cairn.toml" package/etc/cairn/cairn.toml
        install -D -m 644 "$FILES/cairn.service" package/usr/lib/systemd/system/cairn.service
        cp -r "$FILES/debian" package/DEBIAN
        chmod 755 package/DEBIAN package/DEBIAN/p*
        printf 'Version: {version}\\nArchitecture: %s\\n' "$(dpkg --print-architecture)" >>package/DEBIAN/control
        dpkg-deb -Znone --build package cairn_{version}.deb
        rm -rf package""",
        BINARY=binary,
        FILES=str(repository / "packaging"),
    )


def new_disk(image: Path, gibibytes: int) -> None:
    image.unlink(missing_ok=True)
    sparse = "-J size=32 -T largefile4 -N 200000 -E lazy_itable_init=1,nodiscard"
    sh(f"truncate -s {gibibytes}G {image} && mkfs.ext4 -q {sparse} {image}")


def shut_down(mount: Path) -> None:
    """The file system loses every write that was not synced, and returns I/O errors from now on."""
    # The ioctl must reach no file system but the host's own.
    assert os.major(mount.stat().st_dev) == 7, f"{mount} is not on a loop device"
    descriptor = os.open(mount, os.O_RDONLY)
    fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
    os.close(descriptor)


def create_network(hosts: list[Host]) -> None:
    """Runs in the test's own network and mount namespaces."""
    sh(
        f"""mount -t tmpfs tmpfs /run && mkdir /run/netns /run/haproxy
        ip link set lo up
        ip link add site up type bridge
        ip address add {WORKSTATION}/16 dev site
        mkdir -p hosts/share bin && mount -t tmpfs -o mode=755 tmpfs hosts/share"""
    )
    options = f"-F none -i {system()}/key -o User=admin -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    for program in ("ssh", "scp"):
        wrapper = Path("bin", program)
        wrapper.write_text(f'#!/bin/sh\nexec /usr/bin/{program} {options} -o ConnectTimeout=3 -o LogLevel=error "$@"\n')
        wrapper.chmod(0o755)
    for host in hosts:
        sh(
            f"""ip netns add {host.name}
            ip link add {host.zone} up master site type veth peer eth0 netns {host.name}
            ip -n {host.name} address add {host.address}/16 dev eth0
            ip -n {host.name} link set eth0 up
            ip -n {host.name} link set lo up"""
        )


@dataclass(frozen=True)
class Host:
    zone: str
    address: str

    @property
    def name(self) -> str:
        return f"{self.zone}-1"

    @property
    def directory(self) -> Path:
        return Path.cwd() / "hosts" / self.name

    def ssh(self, command: str, terminal: bool = False) -> list[str]:
        script = f"HOST={self.name}; export PATH=$PATH:/usr/sbin; set -e\n{command}"
        return ["ssh", *(["-tt"] if terminal else []), self.address, script]

    def run(self, command: str, fails: bool = False) -> str:
        """Runs a command as the administrator, in that user's home directory."""
        return sh(f'ssh {self.address} "$COMMAND"', fails, COMMAND=self.ssh(command)[-1])

    def run_until_success(self, command: str, seconds: float = WAIT_SECONDS) -> None:
        # A command that succeeds may print nothing.
        eventually(f"`{command}` succeeds on {self.name}", lambda: self.run(command) is not None, seconds)

    def erase(self, with_disks: bool) -> None:
        self.directory.mkdir(exist_ok=True)
        new_disk(self.directory / "system.img", 20)
        for number in (1, 2, 3) if with_disks else ():
            self.erase_disk(f"disk{number}")

    def erase_disk(self, disk: str) -> Path:
        image = self.directory / f"{disk}.img"
        new_disk(image, 400)
        return image

    def break_disk(self, disk: str) -> None:
        """The disk fails while the host runs. It first gets the line in /etc/fstab that a real disk has."""
        # In a container, systemd ignores a line whose device is in /dev.
        self.run(f"echo '/run/{disk} /mnt/{disk} ext4 nofail 0 0' | sudo tee -a /etc/fstab; sudo systemctl daemon-reload")
        shut_down(Path("/proc", str(self.init()), "root", "mnt", disk))

    def mount_new_disk(self, disk: str) -> None:
        """Follows `break_disk`, once the old disk is unmounted."""
        device = sh(f"losetup --find --show {self.erase_disk(disk)}").strip()
        try:
            self.run(f"sudo mknod /run/{disk} b 7 {os.minor(os.stat(device).st_rdev)}; sudo mount /mnt/{disk}")
        finally:
            # The kernel releases the device when it is unmounted.
            sh(f"losetup --detach {device}")

    def power_on(self) -> None:
        (self.directory / "off").unlink(missing_ok=True)
        boot = [Path(__file__).with_name("boot.sh"), self.name, system() / "root", self.directory]
        with open(self.directory / "console", "a") as console:
            subprocess.Popen(boot, stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True)
        self.connect(True)

    def init(self) -> int | None:
        for pid in sh(f"ip netns pids {self.name}").split():
            try:
                status = Path(f"/proc/{pid}/status").read_text().splitlines()
            except OSError:
                continue
            if any(line.startswith("NSpid:") and line.endswith("\t1") for line in status):
                return int(pid)
        return None

    def connect(self, is_connected: bool) -> None:
        """A disconnected host drops all packets, and closes no connection."""
        sh(f"bridge link set dev {self.zone} state {3 if is_connected else 0}")

    def is_off(self) -> bool:
        return subprocess.run(["pgrep", "-f", f"boot.sh {self.name} "], stdout=subprocess.DEVNULL).returncode != 0


def cut_power(hosts: list[Host]) -> None:
    """The disks lose every write that was not synced."""
    inits = {host: host.init() for host in hosts}
    for host in hosts:
        (host.directory / "off").touch()
        host.connect(False)
    for init in filter(None, inits.values()):
        files = Path("/proc", str(init), "root")
        for mount in [files / "run/system-disk", *files.glob("mnt/disk*")]:
            shut_down(mount)
        os.kill(init, signal.SIGKILL)
    eventually("the hosts are off", lambda: all(host.is_off() for host in hosts), WAIT_SECONDS)


def remove(hosts: list[Host]) -> None:
    cut_power([host for host in hosts if host.directory.exists()])
    for host in hosts:
        shutil.rmtree(host.directory, ignore_errors=True)


if __name__ == "__main__":
    build_system(Path("packages").read_text().splitlines()[0].split("./cairn_*.deb")[1].split())
