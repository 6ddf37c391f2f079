"""Builds container images from programs on this machine, because the cluster reaches no registry."""

import hashlib
import io
import json
import os
import platform
import re
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from commands import REPOSITORY, STATE, program, run, setting

ARCHIVES = STATE / "images"
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
CAIRN = "localhost/cairn"
# It is also the pause image.
TOOLBOX = "localhost/toolbox:test"
# The chart's default, so that an upgrade with the values of an older chart finds it.
KUBECTL = "registry.k8s.io/kubectl:v1.34.3"
SEAWEEDFS = "localhost/seaweedfs:test"
# The chart reads the version from the tag.
CLOUDNATIVEPG = "localhost/cloudnative-pg"
COSI = "localhost/cosi-sidecar:test"
BARMAN_CLOUD = "localhost/barman-cloud:test"
# CloudNativePG reads the major version from the tag.
POSTGRESQL = "localhost/postgresql:15"
POSTGRESQL_18 = "localhost/postgresql:18"
# Large parts of PostgreSQL and Python that no test uses.
OMITTED = re.compile(r"llvmjit|/bitcode/|/man/|/(test|idlelib|tkinter|pip|config-3[^/]*)/|_tkinter|\.opt-\d\.pyc$")


def add_bytes(archive: tarfile.TarFile, name: str, data: bytes, modified: int = 0) -> None:
    entry = tarfile.TarInfo(name.lstrip("/"))
    entry.size, entry.mode, entry.mtime = len(data), 0o755, modified
    archive.addfile(entry, io.BytesIO(data))


class Image:
    """An image with one layer."""

    def __init__(self) -> None:
        self.files: dict[str, Path | bytes] = {}
        self.links: dict[str, str] = {}

    def add(self, source: Path, target: str | None = None) -> None:
        """Adds a file and the shared libraries that it needs."""
        self.files[target or str(source)] = source
        with source.open("rb") as file:
            if file.read(4) != b"\x7fELF":
                return
        # ldd fails for a static program.
        libraries = subprocess.run(["ldd", source], capture_output=True, text=True).stdout
        for arrow, library in re.findall(r"(=> )?(/\S+) \(0x", libraries):
            # A program from conda-forge finds its own libraries by a relative path.
            keeps_path = not arrow or (not target and "/conda/" in library)
            self.files[os.path.normpath(library) if keeps_path else f"/usr/lib/{Path(library).name}"] = Path(library)

    def add_tree(self, directory: Path, without: str = "") -> None:
        for child in directory.iterdir():
            if child.is_dir() and child.name != without:
                self.add_tree(child)
            elif child.is_file() and not OMITTED.search(str(child)):
                self.add(child)

    def add_busybox(self) -> None:
        self.add(program("busybox"), "/bin/busybox")
        self.links |= {f"/bin/{name}": "busybox" for name in run("busybox", "--list").split() if name != "busybox"}

    def save(self, name: str, **config: Any) -> Path:
        """Writes an archive in the format of `docker save`."""
        ARCHIVES.mkdir(exist_ok=True)
        path = ARCHIVES / f"{Path(name).name}.tar"
        with tempfile.NamedTemporaryFile(dir=STATE) as file, tarfile.open(path, "w") as archive:
            with tarfile.open(file.name, "w") as layer:
                for target, source in self.files.items():
                    if isinstance(source, bytes):
                        add_bytes(layer, target, source)
                    else:
                        # With another time, Python would ignore its bytecode and compile each module at every start.
                        add_bytes(layer, target, source.read_bytes(), int(source.stat().st_mtime))
                for target, destination in self.links.items():
                    link = tarfile.TarInfo(target.lstrip("/"))
                    link.type, link.linkname = tarfile.SYMTYPE, destination
                    layer.addfile(link)
            rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"]}
            description = {"architecture": ARCHITECTURE, "os": "linux", "config": config, "rootfs": rootfs}
            manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
            archive.add(file.name, "layer.tar")
            add_bytes(archive, "config.json", json.dumps(description).encode())
            add_bytes(archive, "manifest.json", json.dumps(manifest).encode())
        return path


def cairn(binary: Path, tag: str) -> Path:
    """Follows the Dockerfile, without its licences and defaults. A binary that is not static also gets its libraries."""
    image, config = Image(), {}
    sources = {"cairn": binary, "ca-certificates.crt": Path("/etc/ssl/certs/ca-certificates.crt")}
    for line in (REPOSITORY / "Dockerfile").read_text().splitlines():
        match line.split():
            case ["COPY", "--from=files", source, target] if source != "/files/copyright":
                image.add(sources[Path(source).name], target)
            case ["USER", user]:
                config["User"] = user
            case ["ENTRYPOINT", *words]:
                config["Entrypoint"] = json.loads(" ".join(words))
    return image.save(f"{CAIRN}:{tag}", **config)


def toolbox() -> None:
    image = Image()
    image.add_busybox()
    image.add(Path("/usr/bin/curl"))
    image.save(TOOLBOX, Entrypoint=["/bin/sleep", "2147483647"])


def kubectl() -> None:
    image = Image()
    image.add(program("kubectl"), "/usr/bin/kubectl")
    # kubectl needs the dynamic loader, but ldd lists it only for a program that has libraries.
    image.add(Path("/bin/true"))
    image.save(KUBECTL, Env=["PATH=/usr/bin"])


def seaweedfs() -> None:
    image = Image()
    image.add_busybox()
    image.add(program("weed"), "/usr/bin/weed")
    image.add(Path("/usr/bin/curl"))
    # Debian builds BusyBox without `wget -T`, which the probes of older charts use, and its shell prefers its own applets.
    for path in ("/bin/sh", "/bin/wget"):
        del image.links[path]
        image.add(Path(path))
    image.save(SEAWEEDFS)


def cloudnativepg_version() -> str:
    return run(setting("CLOUDNATIVEPG_MANAGER"), "version").split("Version:")[1].split()[0]


def cloudnativepg() -> None:
    image = Image()
    image.add(setting("CLOUDNATIVEPG_MANAGER"), f"/operator/manager_{ARCHITECTURE}")
    image.links["/manager"] = f"operator/manager_{ARCHITECTURE}"
    image.save(f"{CLOUDNATIVEPG}:{cloudnativepg_version()}", User="65532:65532")


def cosi() -> None:
    """Takes the place of COSI's sidecar. It waits until a test runs grpcurl in it."""
    image = Image()
    image.add_busybox()
    image.add(program("grpcurl"), "/grpcurl")
    image.add(setting("COSI_PROTO") / "cosi.proto", "/cosi.proto")
    image.save(COSI, Entrypoint=["/bin/sh", "-c", "trap exit TERM; sleep 2147483647 & wait"])


def with_barman() -> Image:
    image = Image()
    image.add_busybox()
    barman = program("barman-cloud-backup").parent
    query = "import sysconfig; print(sysconfig.get_path('stdlib')); print(sysconfig.get_path('purelib'))"
    for directory in run(barman / "python", "-c", query).splitlines():
        image.add_tree(Path(directory), without="site-packages")
    for script in barman.glob("barman-cloud-*"):
        image.files[f"/usr/bin/{script.name}"] = f"#!{barman}/python\n{script.read_text()}".encode()
    image.files["/usr/bin/python3"] = f'#!/bin/sh\nexec {barman}/python "$@"\n'.encode()
    for file in (barman / "python", barman.parent / "pyvenv.cfg", Path("/etc/os-release")):
        image.add(file)
    return image


def add_postgresql_15(image: Image) -> None:
    for directory in ("/usr/lib/postgresql/15", "/usr/share/postgresql/15", "/usr/share/zoneinfo/Etc"):
        image.add_tree(Path(directory))
    image.files["/etc/passwd"] = b"postgres:x:26:26::/var/lib/postgresql:/bin/sh\n"
    image.files["/etc/group"] = b"postgres:x:26:\n"


def postgresql() -> None:
    """PostgreSQL with barman-cloud, like CloudNativePG's `system` images."""
    image = with_barman()
    add_postgresql_15(image)
    image.save(POSTGRESQL, User="26", Env=["PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin", "AWS_EC2_METADATA_DISABLED=true"])


def postgresql_18() -> Path:
    """Like a `standard` image. pg_upgrade also starts the old server, which needs its libraries."""
    image, prefix = Image(), setting("POSTGRESQL_18").parents[1]
    image.add_busybox()
    add_postgresql_15(image)
    image.add_tree(prefix / "share/zoneinfo/Etc")
    for package in [*prefix.glob("conda-meta/postgresql-*.json"), *prefix.glob("conda-meta/libpq-*.json")]:
        for file in json.loads(package.read_text())["files"]:
            if not file.startswith("include/") and not OMITTED.search(file):
                image.add(prefix / file)
    return image.save(POSTGRESQL_18, User="26", Env=[f"PATH={prefix}/bin:/bin"])


def barman_cloud() -> None:
    """Like the sidecar image of the Barman Cloud plugin."""
    image = with_barman()
    image.add(setting("BARMAN_CLOUD"), "/manager")
    image.save(BARMAN_CLOUD, User="26:26", Entrypoint=["/manager"], Env=["PATH=/usr/bin:/bin", "AWS_EC2_METADATA_DISABLED=true"])
