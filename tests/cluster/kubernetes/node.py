"""A node: containerd, the kubelet and kube-proxy in namespaces of their own, and the faults that it can suffer."""

import argparse
import os
import shutil
import signal
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import sandbox
from commands import (
    CONTROL_PLANE,
    KUBECONFIG,
    LOGS,
    POD_RANGE,
    SERVICE_RANGE,
    STATE,
    WAIT_SECONDS,
    ZONES,
    apply,
    program,
    resource,
    run,
    shell,
    start,
    write,
)
from harness import eventually
from images import ARCHIVES, TOOLBOX

VOLUMES = 8
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    # Only the cluster's own network reaches the kubelet.
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [CONTROL_PLANE],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "protectKernelDefaults": True,
    "cgroupDriver": "cgroupfs",
    "failCgroupV1": False,
    "failSwapOn": False,
    "oomScoreAdj": 0,
    "evictionHard": {"memory.available": "0%", "nodefs.available": "0%", "imagefs.available": "0%"},
    "imageGCHighThresholdPercent": 100,
    "volumePluginDir": "/var/lib/kubelet/volume-plugins",
}


@dataclass(frozen=True)
class Node:
    name: str

    @property
    def number(self) -> int:
        return ZONES.index(self.name) + 1

    @property
    def address(self) -> str:
        return f"10.200.0.{10 + self.number}"

    @property
    def pod_range(self) -> str:
        return f"10.244.{self.number}.0/24"

    @property
    def disk(self) -> Path:
        """The node's /var/lib, which survives a restart."""
        return STATE / self.name

    @property
    def hostname(self) -> str:
        """Its name in Kubernetes and that of its datacentre. They differ from `name` after `replace`."""
        file = self.disk / "hostname"
        return file.read_text() if file.exists() else self.name

    @property
    def pid(self) -> int:
        """The node's first process, as the control plane sees it."""
        return int((self.disk / "pid").read_text())

    def start(self) -> None:
        (LOGS / self.name).mkdir(exist_ok=True)
        self.disk.mkdir(exist_ok=True)
        parent = start(self.name, *sandbox.isolated(self.name, sys.executable, __file__, "init", self.name)).pid
        write(
            self.disk / "pid", eventually(f"{self.name} has started", lambda: run("pgrep", "--parent", str(parent)), WAIT_SECONDS)
        )
        shell(f"""
            ip link add {self.name} type veth peer name eth0 address 02:00:00:00:01:0{self.number} netns {self.pid}
            ip link set {self.name} master nodes up
            ip route replace {self.pod_range} via {self.address}
        """)

    def kill(self) -> None:
        """Removes the link first, so that peers get no TCP reset, as after a power failure."""
        shell(f"ip link delete {self.name}")
        os.kill(self.pid, signal.SIGKILL)
        sandbox.remove_cgroups(self.name)

    def replace(self, hostname: str) -> None:
        """Starts an empty machine in another datacentre, at the address of this killed one."""
        shutil.rmtree(self.disk)
        write(self.disk / "hostname", hostname)
        self.start()
        apply(*self.volumes())

    def cut(self) -> None:
        """A link without a bridge would still deliver the node's packets to the control plane."""
        shell(f"ip link set {self.name} master nowhere")

    def heal(self) -> None:
        shell(f"ip link set {self.name} master nodes")

    def hang(self) -> None:
        """Stops all processes. The node's kernel still accepts connections and acknowledges data."""
        sandbox.set_freezer(self.name, "FROZEN")

    def resume(self) -> None:
        sandbox.set_freezer(self.name, "THAWED")

    def load(self, image: Path) -> None:
        run("nsenter", "--mount", f"--target={self.pid}", "ctr", "--namespace=k8s.io", "images", "import", image)

    def volumes(self) -> list[dict[str, Any]]:
        """Creates directories and returns their PersistentVolumes."""
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [self.hostname]}]}
        volumes = []
        for number in range(VOLUMES):
            (self.disk / f"volume-{number}").mkdir(parents=True)
            spec = {
                "storageClassName": "local",
                "capacity": {"storage": "1Ti"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": f"/var/lib/volume-{number}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            }
            volumes.append(resource("v1", "PersistentVolume", f"{self.hostname}-{number}", spec=spec))
        return volumes

    def init(self) -> None:
        """Runs as the node's first process."""
        mounts = {STATE: STATE, LOGS: LOGS, Path("/var/lib"): self.disk, Path("/var/log"): LOGS / self.name}
        sandbox.enter(self.hostname, mounts)
        eventually("the node has its link", lambda: shell("ip link show eth0"), WAIT_SECONDS)
        shell(f"""
            mount --make-rshared /
            echo 1 > /proc/sys/net/ipv4/ip_forward
            ip address add {self.address}/24 dev eth0
            ip link set eth0 up
            ip route add {SERVICE_RANGE} dev eth0
        """)
        for other in map(Node, set(ZONES) - {self.name}):
            shell(f"ip route add {other.pod_range} via {other.address}")
        self.start_containerd()
        proxy = f"""
            kube-proxy --kubeconfig={KUBECONFIG} --proxy-mode=iptables --cluster-cidr={POD_RANGE} --oom-score-adj=0
            --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
        """
        kubelet = f"""
            kubelet --kubeconfig={KUBECONFIG} --config={write(Path("/run/kubelet.json"), KUBELET)} --node-ip={self.address}
            --node-labels=topology.kubernetes.io/zone={self.hostname}
        """
        start(f"{self.name}/kube-proxy", *proxy.split())
        sys.exit(sandbox.reap_until(start(f"{self.name}/kubelet", *kubelet.split())))

    def start_containerd(self) -> None:
        routes = [{"dst": network} for network in (POD_RANGE, SERVICE_RANGE, "10.200.0.0/24")]
        addresses = {"type": "host-local", "subnet": self.pod_range, "routes": routes}
        bridge = {"type": "bridge", "isGateway": True, "hairpinMode": True, "ipam": addresses}
        write(Path("/run/cni/pods.conflist"), {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
        config = f"""
            version = 2
            disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{TOOLBOX}"
            restrict_oom_score_adj = true
            disable_apparmor = true
            cni = {{ bin_dir = "{program("host-local").parent}", conf_dir = "/run/cni" }}
        """
        start(f"{self.name}/containerd", "containerd", "--config", write(Path("/run/containerd.toml"), config))
        eventually("containerd responds", lambda: run("ctr", "version"), WAIT_SECONDS)
        if not run("ctr", "--namespace=k8s.io", "images", "list", "--quiet"):
            for archive in ARCHIVES.glob("*.tar"):
                run("ctr", "--namespace=k8s.io", "images", "import", archive)


def directory_of(claim: Any) -> Path:
    """The directory that is bound to a PersistentVolumeClaim."""
    hostname, number = claim["spec"]["volumeName"].split("-")
    return next(node for node in map(Node, ZONES) if node.hostname == hostname).disk / f"volume-{number}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Injects a fault into a node, or ends it.")
    actions = ["kill", "start", "cut", "heal", "hang", "resume"]
    parser.add_argument("action", choices=[*actions, "init"], metavar=f"{{{','.join(actions)}}}")
    parser.add_argument("node", choices=ZONES, type=str.lower)
    arguments = parser.parse_args()
    if not KUBECONFIG.exists():
        parser.error("run this in the shell of `cargo xtask kubernetes`")
    getattr(Node(arguments.node), arguments.action)()
