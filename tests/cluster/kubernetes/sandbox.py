"""Namespaces and cgroups that keep a cluster from changing the machine.

The control plane has its own network, mount, PID, UTS, IPC and cgroup namespaces, and each node has another set inside them.
None has a default route. When the first process of a PID namespace exits, the kernel kills all others.
"""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from commands import run, shell, write
from harness import CommandError, eventually

CGROUPS = Path("/sys/fs/cgroup")
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child", "--mount-proc"]
# With protectKernelDefaults the kubelet checks these settings and does not change them. It gets plain files instead.
KERNEL_SETTINGS = {
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}


def hierarchies() -> Iterator[tuple[str, Path, str]]:
    """Yields the controllers, the mount point and this process's cgroup of each cgroup v1 hierarchy."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        if controllers:
            yield controllers, CGROUPS / controllers.removeprefix("name="), own.lstrip("/")


def child_cgroups(name: str) -> list[Path]:
    return [mount / own / name for _, mount, own in hierarchies()]


def isolated(name: str, *command: str | Path) -> list[str | Path]:
    """Creates cgroups below the caller's, and wraps a command so that it runs in them and in new namespaces."""
    joins = []
    for cgroup in child_cgroups(name):
        cgroup.mkdir(exist_ok=True)
        for file in ("cpuset.cpus", "cpuset.mems"):
            if (cgroup / file).exists():
                (cgroup / file).write_text((cgroup.parent / file).read_text())
        # By default, all processes in the cgroup together would get the CPU time of one busy process outside it.
        if (cgroup / "cpu.shares").exists():
            (cgroup / "cpu.shares").write_text("4096")
        joins.append(cgroup / "cgroup.procs")
    script = 'while [ "$1" != -- ]; do echo $$ > "$1"; shift; done; shift; exec "$@"'
    return ["sh", "-ec", script, "sh", *joins, "--", *UNSHARE, *command]


def enter(hostname: str, mounts: dict[Path, Path]) -> None:
    """Prepares new namespaces. `mounts` maps each mount point to the directory that appears there."""
    if os.getpid() != 1:
        raise CommandError("this step must run in new namespaces; start the cluster with `cargo xtask kubernetes`")
    # The new /run may hide the directories.
    sources = {target: os.open(source, os.O_PATH) for target, source in mounts.items()}
    run("mount", "--no-mtab", "-t", "tmpfs", "tmpfs", "/run")
    for target, source in sources.items():
        target.mkdir(exist_ok=True)
        run("mount", "--no-canonicalize", "--bind", f"/proc/1/fd/{source}", target)
        os.close(source)
    shell(f"umount --lazy /sys; mount -t sysfs -o ro sysfs /sys; mount -t tmpfs tmpfs {CGROUPS}")
    for controllers, mount, _ in hierarchies():
        mount.mkdir()
        run("mount", "-t", "cgroup", "-o", controllers.replace("name=", "none,name="), "cgroup", mount)
    shell(f"""
        mount --bind /proc/sys /proc/sys
        mount --bind /proc/sys/net /proc/sys/net
        mount -o remount,bind,ro /proc/sys
        hostname {hostname}
        ip link set lo up
    """)
    for name, value in KERNEL_SETTINGS.items():
        run("mount", "--bind", write(Path("/run/sysctl") / name, value), f"/proc/sys/{name}")


def reap_until(child: subprocess.Popen[bytes]) -> int:
    """Reaps orphans, as the first process of a PID namespace must, and returns the child's exit code."""
    while True:
        pid, status = os.wait()
        if pid == child.pid:
            return os.waitstatus_to_exitcode(status)


def set_freezer(name: str, state: str) -> None:
    files = [cgroup / "freezer.state" for cgroup in child_cgroups(name)]
    next(file for file in files if file.exists()).write_text(state)


def remove_cgroups(name: str) -> None:
    """Removes child cgroups once their processes have exited."""

    def attempt() -> bool:
        for cgroup in child_cgroups(name):
            for directory, _, _ in os.walk(cgroup, topdown=False):
                with contextlib.suppress(OSError):
                    # runc freezes a container briefly, and a frozen process does not die.
                    if (state := Path(directory, "freezer.state")).exists():
                        state.write_text("THAWED")
                    os.rmdir(directory)
        return not any(cgroup.exists() for cgroup in child_cgroups(name))

    eventually(f"the processes of {name} have exited", attempt, 120)


def guard(directory: Path) -> subprocess.Popen[bytes]:
    """Starts a process that removes a cluster's directory and cgroups when its input closes, even if the caller is killed."""
    return subprocess.Popen([sys.executable, __file__, directory], stdin=subprocess.PIPE, start_new_session=True)


if __name__ == "__main__":
    sys.stdin.read()
    remove_cgroups(Path(sys.argv[1]).name)
    shutil.rmtree(sys.argv[1])
