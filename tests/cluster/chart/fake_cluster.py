"""Runs the chart's `recover` command against resources in memory. The suite `pods-recovery` runs it on real nodes."""

import functools
import json
import runpy
import sys
from typing import Any

import pytest
import yaml
from rendering import ARGO_CD, CHART, example, render

ZONES = ["geneva", "gland", "lucerne"]
KINDS = {"pods": "pod", "nodes": "node", "statefulsets": "statefulset", "jobs": "job", "persistentvolumeclaim": "pvc"}
VERSION = yaml.safe_load((CHART / "Chart.yaml").read_text())["version"]


@functools.cache
def rendered() -> dict[str, Any]:
    return render(example("routes"), ARGO_CD)


def kind_of(word: str) -> str:
    word = word.lower().split(".")[0]
    return KINDS.get(word, word.removesuffix("s"))


def labels(component: str, zone: str) -> dict[str, str]:
    return {"app.kubernetes.io/instance": "cairn", "app.kubernetes.io/component": component, "cairn/zone": zone}


def status(is_up: bool = True) -> dict[str, Any]:
    state = {"running": {"startedAt": "now"}} if is_up else {"waiting": {"reason": "CrashLoopBackOff"}}
    return {"conditions": [{"type": "Ready", "status": str(is_up)}], "containerStatuses": [{"name": "main", "state": state}]}


class FakeCluster:
    """A healthy release. Controllers act at once, and `changes` lists what the command has done to the store."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self.monkeypatch, self.capsys = monkeypatch, capsys
        self.items: dict[str, Any] = {}
        self.changes: list[str] = []
        self.interrupt_at = ""
        self.metadata = {"version": VERSION, "status": "deployed", "revision": 4}
        self.replicas = 3
        self.archive = {"url": "s3://backups/cairn-catalog", "base_backup": "2026-05-04T02:00:00Z", "gap": None}
        self.archive |= {"uploaded": "2026-05-04T13:00:00Z", "directories": ["cairn-catalog"], "segment_bytes": 1 << 24}
        self.archive |= {"backup_id": "20260504T015900"}
        # The `restore` values of each upgrade.
        self.restores: list[Any] = []
        self.verdict = {"state": "complete", "detail": "the detail"}
        self.catalog = {"primary": {"timeline": 1}, "mayLack": False, "generation": 2}
        self.preview: Any = {"servers": [], "wholeZone": False}
        for key, resource in rendered().items():
            if resource["kind"] in ("ConfigMap", "Deployment", "ObjectStore"):
                self.items[f"{kind_of(resource['kind'])}/{key.partition('/')[2]}"] = json.loads(json.dumps(resource))
        self.add("secret", "master-key")
        self.add_cluster("cairn-catalog")
        for zone in ZONES:
            self.add("node", zone, {"topology.kubernetes.io/zone": zone}, status=status())
            self.add("pod", f"gateway-{zone}", labels("gateway", zone), spec={"nodeName": zone}, status=status())
            template = {"spec": {"nodeSelector": {"topology.kubernetes.io/zone": zone}}}
            self.add("statefulset", zone, labels("seaweedfs", zone), spec={"template": template})
            for role in ("master", "volume"):
                self.add_server(f"cairn-{zone}-{role}-0", "data-", zone, labels("seaweedfs", zone) | {"cairn/role": role})

    def add(self, kind: str, name: str, labels: dict[str, str] | None = None, **fields: Any) -> None:
        metadata = {"name": name, "labels": labels or {}, "uid": f"{name}/{len(self.changes)}", "resourceVersion": "1"}
        self.items[f"{kind}/{name}"] = {"metadata": metadata, **fields}

    def add_server(self, name: str, prefix: str, node: str, labels: dict[str, str]) -> None:
        self.add("pod", name, labels, spec={"nodeName": node}, status=status())
        self.add("pvc", prefix + name, labels, spec={"volumeName": name})
        self.add("pv", name)

    def add_cluster(self, name: str) -> None:
        spec = rendered()["Cluster/cairn-catalog"]["spec"]
        state = status() | {"currentPrimary": f"{name}-1", "targetPrimary": f"{name}-1"}
        self.add("cluster", name, apiVersion="postgresql.cnpg.io/v1", spec=spec, status=state)
        for number, zone in enumerate(ZONES, 1):
            own = {"cnpg.io/cluster": name, "cnpg.io/podRole": "instance", "cnpg.io/instanceName": f"{name}-{number}"}
            self.add_server(f"{name}-{number}", "", zone, own)

    def fail(self, *names: str) -> None:
        for name in names:
            self.items[name]["status"] = status(is_up=False)

    def lose_catalog(self) -> None:
        self.items = {key: item for key, item in self.items.items() if "/cairn-catalog" not in key}

    def change(self, what: str) -> None:
        self.changes.append(what)
        if what == self.interrupt_at:
            self.interrupt_at = ""
            raise KeyboardInterrupt

    def recover(self, arguments: str, expected_code: int = 0) -> str:
        """Returns the command's output."""
        with self.monkeypatch.context() as patch:
            patch.setattr(sys, "dont_write_bytecode", True)
            patch.syspath_prepend(CHART / "recover")
            patch.setattr(sys, "argv", ["recover", "--namespace=storage", *arguments.split()])
            patch.setattr("signal.signal", lambda *_: None)
            patch.setattr("time.sleep", self.sleep)
            patch.setattr("kube.run", self.run)
            patch.setattr("kube.run_to_the_end", self.upgrade)
            patch.setattr("subprocess.call", self.follow)
            with pytest.raises(SystemExit) as end:
                runpy.run_path(str(CHART / "recover/__main__.py"), run_name="__main__")
        output = "".join(self.capsys.readouterr())
        assert end.value.code == expected_code, output
        return output

    def follow(self, command: list[str], **_: Any) -> int:
        self.change(" ".join(command[command.index("admin") + 1 :]))
        return 0

    def sleep(self, _: float) -> None:
        """Only the holder of a Lease needs time."""
        lease = self.items.get("lease/cairn-restore-catalog")
        assert lease and lease["spec"]["holderIdentity"] == "elsewhere", "the command waits for something that cannot happen"
        lease["metadata"]["resourceVersion"] += "1"

    def upgrade(self, command: list[str], stdin: str) -> None:
        if settings := json.loads(stdin)["clusters"].get("cloudNativePG"):
            name, replicas = settings["name"], int([word for word in command if "gateway.replicas" in word][-1][-1])
            if f"cluster/{name}" not in self.items:
                self.add_cluster(name)
            data = rendered()["ConfigMap/cairn"]["data"]["cairn.toml"].replace("cairn-catalog", name)
            self.add("configmap", "cairn", data={"cairn.toml": data})
            self.items = {key: item for key, item in self.items.items() if not key.startswith("pod/gateway")}
            if replicas:
                self.add("pod", "gateway", labels("gateway", "geneva"), status=status())
            self.replicas = replicas
            self.restores.append(settings["restore"])
            self.change(f"{name} from {settings['restore']['from']} with {replicas} gateways")
        else:
            self.change(" ".join(zone["topologyZone"] for zone in json.loads(stdin)["clusters"]["zones"]))

    def run(self, command: list[str], stdin: str = "", seconds: float | None = None) -> str:
        words = [word for word in command[1:] if not word.startswith("-")]
        options = dict(word.partition("=")[::2] for word in command if word.startswith("--"))
        result = self.helm(words) if command[0] == "helm" else self.kubectl(words, options, stdin)
        return result if isinstance(result, str) else json.dumps(result) if result else ""

    def helm(self, words: list[str]) -> Any:
        if words[0] == "upgrade":
            return {"manifest": yaml.dump_all(rendered().values(), Dumper=yaml.CSafeDumper)}
        clusters = {"masterKeySecret": "master-key", "zones": [{"name": zone, "topologyZone": zone} for zone in ZONES]}
        return self.metadata if words[1] == "metadata" else {"gateway": {"replicas": self.replicas}, "clusters": clusters}

    def kubectl(self, words: list[str], options: dict[str, str], stdin: str) -> Any:
        match words:
            case ["config", "current-context"]:
                return "test"
            case ["get", kind, name]:
                return self.items.get(f"{kind_of(kind)}/{name}")
            case ["get", kind]:
                wanted = dict(term.split("=") for term in options["--selector"].split(",") if term).items()
                own = (item for key, item in self.items.items() if key.startswith(f"{kind_of(kind)}/"))
                return {"items": [item for item in own if wanted <= item["metadata"]["labels"].items()]}
            case ["create"] if "--dry-run" in options:
                return yaml.safe_load(stdin)
            case ["create" | "apply" | "replace"]:
                item = json.loads(stdin)
                if item["kind"] == "Pod":
                    item["status"] = {"containerStatuses": [{"name": "reporter", "state": {"terminated": {"exitCode": 0}}}]}
                self.items[f"{kind_of(item['kind'])}/{item['metadata']['name']}"] = item
            case ["logs", name]:
                spec = self.items[f"pod/{name}"]["spec"]
                assert "cairn-catalog-" not in json.dumps(spec["volumes"]), "the Secrets of a lost Cluster are gone"
                script = spec["containers"][0]["command"][1].rpartition("/")[2]
                assert script in self.items["configmap/cairn-backup-reporter"]["data"]
                return self.verdict if "--question=verdict" in spec["containers"][0]["command"] else self.archive
            case ["annotate", _, name, annotation]:
                self.items[f"cluster/{name}"]["metadata"]["annotations"] = dict([annotation.split("=")])
                self.fail(*(f"pod/{name}-{number}" for number in (1, 2, 3)))
                self.change(f"fence {name}")
            case ["patch", "pv", name]:
                self.change(f"retain {name}")
            case ["patch", "lease", _]:
                pass
            case ["delete", "pod" | "lease" | "configmap" as kind, name]:
                del self.items[f"{kind}/{name}"]
            case ["delete", *keys]:
                for key in keys:
                    self.change(f"delete {key}")
                    self.items[key]["metadata"]["uid"] += "-new"
                    self.items[key] |= {"status": status(), "spec": self.items[key]["spec"] | {"nodeName": "geneva"}}
            case ["exec", _, "cairn", "admin", "zone", "replace", _]:
                if isinstance(self.preview, str):
                    raise sys.modules["kube"].CommandFailure(json.dumps({"message": self.preview}))
                return self.preview
            case ["exec", _, "cairn", "admin", "catalog", verb]:
                if verb == "restored":
                    self.change("catalog restored")
                return self.catalog
            case _:
                raise AssertionError(f"unexpected: kubectl {words}")
        return None
