"""SeaweedFS masters and volume servers, whose directories the tests copy, swap and erase."""

import os
import shutil
import signal
import tempfile
from collections.abc import Iterable, Sequence

from .clients import http_get
from .sandbox import Sandbox, stop
from .waiting import eventually

ZONES = ["geneva", "gland", "lucerne"]
MASTER_OPTIONS = ("-peers=none", "-telemetry=false", "-volumeSizeLimitMB=64")


class Weed:
    """A SeaweedFS process with the directory `name`. It keeps its ports when it starts again."""

    host = "127.0.0.1"

    def __init__(self, machine: Sandbox, name: str) -> None:
        self.machine, self.name, self.directory = machine, name, machine.directory / name
        self.port, self.grpc_port = machine.free_port(), machine.free_port()
        self.http = f"{self.host}:{self.port}"
        # SeaweedFS's notation for both ports.
        self.address = f"{self.http}.{self.grpc_port}"
        self.directory.mkdir(exist_ok=True)

    def spawn(self, *arguments: str, prefix: str = "") -> None:
        listen = [f"-ip={self.host}", f"-{prefix}port={self.port}", f"-{prefix}port.grpc={self.grpc_port}"]
        self.process = self.machine.spawn(self.name, [os.environ["CAIRN_TEST_WEED"], "-logtostderr", *arguments, *listen])

    def stop(self) -> None:
        stop(self.process, signal.SIGKILL)

    def erase(self) -> None:
        self.stop()
        shutil.rmtree(self.directory)
        self.directory.mkdir()

    def volumes(self) -> set[int]:
        return {int(path.stem.rsplit("_", 1)[-1]) for path in self.directory.glob("*.dat")}


class Master(Weed):
    """A master in a process of its own."""

    def __init__(self, machine: Sandbox, name: str, options: Iterable[str] = MASTER_OPTIONS) -> None:
        super().__init__(machine, name)
        self.options = options
        self.start()

    def start(self) -> None:
        self.spawn("master", *self.options, f"-mdir={self.directory}")

    def request(self, path: str, seconds: float = 30) -> str:
        return http_get(f"http://{self.http}{path}", seconds)

    def knows(self, server: VolumeServer) -> bool:
        return f'"{server.http}"' in self.request("/dir/status")

    def is_up(self) -> bool:
        return '"Url"' in self.request("/dir/status")


class VolumeServer(Weed):
    def __init__(self, master: Master, name: str, slots: int = 32) -> None:
        super().__init__(master.machine, name)
        self.master, self.slots = master, slots
        self.start()

    def start(self, *more: str) -> None:
        options = [f"-mserver={self.master.address}", f"-dir={self.directory}", f"-max={self.slots}", "-preStopSeconds=0"]
        self.spawn("volume", *options, *more)


class Cluster(Master):
    """A master and one volume server in one process. The directory has only the volumes. `more` are options of `weed server`."""

    def __init__(self, machine: Sandbox, name: str, *more: str) -> None:
        self.volume_port, self.volume_grpc_port, self.more = machine.free_port(), machine.free_port(), more
        super().__init__(machine, name)

    def start(self) -> None:
        options = [f"-master.{option.removeprefix('-')}" for option in self.options]
        options += [f"-master.dir={tempfile.mkdtemp(dir=self.machine.directory)}", f"-dir={self.directory}"]
        options += [f"-volume.port={self.volume_port}", f"-volume.port.grpc={self.volume_grpc_port}"]
        self.spawn("server", *options, "-volume.max=32", "-volume.preStopSeconds=0", *self.more, prefix="master.")

    def is_up(self) -> bool:
        """Its own volume server can register later than the servers that a test has added."""
        return f'"{self.host}:{self.volume_port}"' in self.request("/dir/status")

    def snapshot(self, name: str) -> str:
        shutil.copytree(self.directory, self.machine.directory / name)
        return name

    def swap_in(self, name: str) -> None:
        """Continues at the same address with the volumes of a snapshot."""
        self.erase()
        shutil.copytree(self.machine.directory / name, self.directory, dirs_exist_ok=True)
        self.start()

    def renewed_seals(self) -> int:
        """How many seals the gateways have written, apart from the first of each volume."""
        return sum(max(volume.read_bytes().count(b"CRNS") - 1, 0) for volume in self.directory.glob("*.dat"))


def zone_tables(clusters: Sequence[Master]) -> str:
    """Waits for the three clusters, and returns their part of a gateway's configuration."""
    eventually("SeaweedFS runs", lambda: all(cluster.is_up() for cluster in clusters))
    pairs = zip(ZONES, clusters, strict=True)
    return "".join(f'[[zones]]\nname = "{zone}"\nmasters = ["{cluster.address}"]\n' for zone, cluster in pairs)


def outdate_dumps(clusters: Sequence[Cluster], databases: int = 1) -> None:
    """Waits until each cluster lacks a seal that every existing dump of the catalog records (P8)."""
    # Two renewals delete that seal. The third shows that the second is complete.
    for cluster, target in [(cluster, cluster.renewed_seals() + 3 * databases) for cluster in clusters]:
        eventually(f"the seals of {cluster.directory.name} are renewed", lambda c=cluster, t=target: c.renewed_seals() >= t)
