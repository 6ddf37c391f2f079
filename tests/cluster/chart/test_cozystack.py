"""The manual's values give the classes that Cozystack's bucket chart demands."""

import re

import pytest
import yaml
from rendering import REPOSITORY, Resource, example, render


def documented(page: str) -> Resource:
    text = (REPOSITORY / "docs/how-to" / page).read_text()
    (block,) = re.findall(r"file: cozystack-values.yaml -->\n```yaml\n(.*?)```", text, re.DOTALL)
    values: Resource = yaml.safe_load(block)
    return values


def classes(values: Resource) -> dict[str, Resource]:
    resources = render(example("directories"), values=values)
    return {name: found for name, found in resources.items() if found["kind"] in ("BucketClass", "BucketAccessClass")}


def test_every_class_has_cozystacks_name_driver_and_parameters() -> None:
    assert documented("cosi.md") == documented("cozystack.md")
    found = classes(documented("cozystack.md"))
    assert {each["driverName"] for each in found.values()} == {"tenant-root.seaweedfs.objectstorage.k8s.io"}
    lock = {"objectLockEnabled": "true"}
    retention = {"objectLockRetentionMode": "COMPLIANCE", "objectLockRetentionDays": "365"}
    expected: dict[str, tuple[str | None, dict[str, str]]] = {}
    for base, disk in {"tenant-root": {}, "tenant-root-ssd": {"disk": "ssd"}}.items():
        expected |= {
            f"BucketClass/{base}": ("Delete", disk),
            f"BucketClass/{base}-lock": ("Retain", disk | lock | retention),
            f"BucketClass/{base}-lock-noretention": ("Retain", disk | lock),
            f"BucketAccessClass/{base}": (None, {"accessPolicy": "readwrite"}),
            f"BucketAccessClass/{base}-readonly": (None, {"accessPolicy": "readonly"}),
            f"BucketAccessClass/{base}-public": (None, {"accessPolicy": "public-read"}),
        }
    assert {name: (each.get("deletionPolicy"), each.get("parameters", {})) for name, each in found.items()} == expected


@pytest.mark.extended
def test_under_its_own_name_the_driver_has_no_public_class() -> None:
    names = {"BucketClass/cairn", "BucketClass/cairn-lock", "BucketAccessClass/cairn", "BucketAccessClass/cairn-readonly"}
    assert set(classes({"cosi": {"enabled": True}})) == names
