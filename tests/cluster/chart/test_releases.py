"""The values of every released chart render, and change nothing that an upgrade cannot change."""

import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from rendering import CHART, REPOSITORY, RefusedError, containers, render

pytestmark = pytest.mark.extended

ARCHIVES = sorted((REPOSITORY / "crates/cairn-operator/fixtures").glob("chart-*.tgz"))


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda archive: archive.stem)
@pytest.mark.parametrize("defaults", ["current", "reused"])
def test_released_values_render(tmp_path: Path, archive: Path, defaults: str) -> None:
    subprocess.run(["tar", "-xzf", archive, "-C", tmp_path], check=True)
    released = tmp_path / "cairn"
    chart = shutil.copytree(CHART, tmp_path / "current")
    if defaults == "reused":
        # `helm upgrade --reuse-values` replaces the new chart's defaults with the old ones.
        shutil.copy(released / "values.yaml", chart)
    examples = list(released.glob("ci/*.yaml"))
    assert examples
    if (archive.stem, defaults) == ("chart-0.1.0", "reused"):
        # The changelog has the step for these values, and for the name that the loop replaces.
        with pytest.raises(RefusedError, match="authoritySecret"):
            render(f"--values={examples[0]}", "--is-upgrade", chart=chart)
        return
    for file in examples:
        renamed = tmp_path / file.name
        renamed.write_text(file.read_text().replace("authoritySecret", "caSecret"))
        registry = yaml.safe_load(file.read_text()).get("image", {}).get("registry", "docker.io")
        after = render(f"--values={renamed}", "--is-upgrade", chart=chart)
        # Charts up to 0.7.0 take seconds to generate a certificate.
        for key, before in render(f"--values={file}", "--set=admin.tlsSecret=admin", chart=released).items():
            if before["kind"] not in ("Deployment", "StatefulSet"):
                continue
            spec = after[key]["spec"]
            for immutable in ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"):
                assert spec.get(immutable) == before["spec"].get(immutable), (file.name, key)
            if spec["selector"]["matchLabels"]["app.kubernetes.io/component"] == "seaweedfs":
                assert spec["updateStrategy"] == {"type": "OnDelete"}
                assert containers(spec["template"])[0]["image"].startswith(f"{registry}/")
