"""Every SeaweedFS cluster that the chart runs has mutual TLS (ADR 124)."""

import json
import subprocess
import tomllib
from pathlib import Path

import pytest
from rendering import ARGO_CD, CHART, REPOSITORY, RefusedError, Resource, containers, example, pods, render

OWN_DATABASE = "--set=clusters.postgresql.connection=host=db,clusters.postgresql.failover=external"
SERVERS_KEYS = "ca.crt", "server.pem", "plain-gateways"


def mounted(pod: Resource) -> dict[str, tuple[str, str]]:
    """Returns the Secret and the key of each file that the pod gets from a zone's Secret."""
    directories = {mount["name"]: mount["mountPath"] for mount in containers(pod)[0].get("volumeMounts", [])}
    secrets = {volume["name"]: volume["secret"] for volume in pod["spec"].get("volumes", []) if "secret" in volume}
    return {
        f"{directories[name]}/{item['path']}": (secret["secretName"], item["key"])
        for name, secret in secrets.items()
        if secret["secretName"].endswith("-certificates")
        for item in secret["items"]
    }


def test_each_pod_gets_only_its_own_key_from_the_secrets_that_the_operator_keeps() -> None:
    zones = [{"name": "geneva"}, {"name": "gland"}, {"name": "own", "masters": ["weed:9333"]}]
    resources = render(example("trial"), ARGO_CD, values={"clusters": {"zones": zones}})
    templates = pods(resources)
    option = next(text for text in containers(templates["cairn-operator"])[0]["args"] if text.startswith("--chart-seaweedfs="))
    kept = {zone["name"]: zone for zone in json.loads(option.partition("=")[2])["zones"]}
    secrets = [zone["secret"] for zone in kept.values()]
    assert list(kept) == ["geneva", "gland"]
    assert secrets in [rule.get("resourceNames") for rule in resources["Role/cairn-operator"]["rules"]]
    *tables, own = tomllib.loads(resources["ConfigMap/cairn-gateway"]["data"]["cairn.toml"])["zones"]
    assert own == zones[2]
    for table in tables:
        secret = kept[table["name"]]["secret"]
        files = {key: mounted(templates["cairn-own"])[path] for key, path in table.items() if key not in ("name", "masters")}
        keys = {"ca": "ca.crt", "cert": "gateway.pem", "key": "gateway.pem"}
        expected = {f"{protocol}_{name}": (secret, key) for protocol in ("grpc", "https") for name, key in keys.items()}
        assert files == expected | {"plain_text_file": (secret, "plain-text")}
        for service in kept[table["name"]]["services"]:
            assert resources[f"StatefulSet/{service}"]["spec"]["serviceName"] == service
            assert set(mounted(templates[service]).values()) == {(secret, key) for key in SERVERS_KEYS}
    assert not any(key == "ca.key" for pod in templates.values() for _, key in mounted(pod).values())


def test_a_gateway_of_the_last_release_can_restart_while_the_upgrade_waits() -> None:
    released = REPOSITORY / "crates/cairn-operator/fixtures/chart-0.7.0.tgz"
    before = render(example("trial"), "--set=clusters.postgresql.connection=host=db,admin.tlsSecret=admin", chart=released)
    after = render(example("trial"), OWN_DATABASE)
    configurations = [tomllib.loads(resources["ConfigMap/cairn"]["data"]["cairn.toml"]) for resources in (before, after)]
    assert configurations[0] == configurations[1]
    assert {"name": "configuration", "configMap": {"name": "cairn-gateway"}} in pods(after)["cairn-geneva"]["spec"]["volumes"]


@pytest.mark.parametrize(
    ("setting", "remedy"),
    [
        ("operator.enabled=false", "set operator.enabled=true"),
        ("clusters.seaweedfs.image=chrislusf/seaweedfs:4.21_large_disk", "Use 4.22 or later"),
        ("clusters.seaweedfs.image=chrislusf/seaweedfs:4.19", "Use 4.22 or later"),
    ],
)
def test_values_that_would_stop_the_renewal_are_refused(setting: str, remedy: str) -> None:
    with pytest.raises(RefusedError, match=remedy):
        render(example("trial"), OWN_DATABASE, f"--set={setting}")


@pytest.mark.parametrize(("version", "starts"), [("3.99", False), ("4.21", False), ("4.22", True), ("4.100", True)])
def test_a_server_that_would_not_reload_does_not_start(tmp_path: Path, version: str, starts: bool) -> None:
    (tmp_path / "ca.crt").touch()
    (tmp_path / "out").mkdir()
    (tmp_path / "weed").write_text(f"#!/bin/sh\necho version 30GB {version} 0123abc linux amd64\n")
    (tmp_path / "weed").chmod(0o755)
    command = ["sh", str(CHART / "files/start-seaweedfs.sh"), ".", "out", "echo", "started"]
    result = subprocess.run(command, cwd=tmp_path, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, capture_output=True, text=True)
    assert (result.stdout == "started\n", "4.22 or later" in result.stderr) == (starts, not starts)
