"""Shared by the scripts that print which public names work, in the format of tests/fixtures/public-names.txt."""

import os
import re
import subprocess
import urllib.request
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

BINARY = os.environ["CAIRN_TEST_BINARY"]
WAIT_SECONDS_MAX = 60

# Labels whose values come from the deployment or the workload.
DATA_LABELS = {"bucket", "le", "tenant", "version", "zone"}


def released(kind: str) -> set[str]:
    """Returns the released names of one kind."""
    lines = Path(os.environ["CAIRN_TEST_NAMES"]).read_text().splitlines()
    return {line.removeprefix(f"{kind} ") for line in lines if line.startswith(f"{kind} ")}


def report(kind: str, names: Iterable[str]) -> None:
    """Prints names that work."""
    for name in sorted(set(names)):
        print(kind, name)


def cairn(*arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs the binary with no other variables than those given."""
    return subprocess.run(
        [BINARY, *arguments],
        env={"HOME": str(Path.cwd()), **variables},
        capture_output=True,
        text=True,
        errors="replace",
        timeout=WAIT_SECONDS_MAX,
        check=False,
    )


def get(address: str, path: str) -> str:
    with urllib.request.urlopen(f"http://{address}{path}", timeout=WAIT_SECONDS_MAX) as response:
        return response.read().decode()


def metrics(address: str) -> Iterator[str]:
    """Yields each metric with its type, each of its labels, and the label values that Cairn defines."""
    for line in get(address, "/metrics").splitlines():
        if line.startswith("# TYPE "):
            _, _, family, kind = line.split()
            yield f"{family} {kind}"
        elif not line.startswith("#"):
            for label, value in re.findall(r'(\w+)="([^"]*)"', line):
                # The other cairn_s3 metrics repeat the operations of this one.
                repeated = label == "operation" and family.startswith("cairn_s3_") and "requests_total" not in family
                is_data = label in DATA_LABELS and value != "_other"
                yield f"{family} {{{label}}}" if is_data or repeated else f"{family} {{{label}={value}}}"


def schema_fields(schema: Any, document: Any, path: str = "") -> Iterator[str]:
    """Yields the path of every field of a JSON schema, and `PATH=VALUE` for every enumerated value.

    References are resolved in `document` and alternatives are merged, so the result does not depend on how schemas are
    named or composed.
    """
    if not isinstance(schema, dict):
        return
    if "$ref" in schema:
        target = document
        for name in schema["$ref"].split("/")[1:]:
            target = target[name]
        yield from schema_fields(target, document, path)
    for keyword in ("allOf", "anyOf", "oneOf"):
        for alternative in schema.get(keyword, []):
            yield from schema_fields(alternative, document, path)
    for value in [*schema.get("enum", []), schema.get("const")]:
        if value is not None:
            yield f"{path}={value}"
    for name, field in schema.get("properties", {}).items():
        yield f"{path}.{name}"
        # A recursive schema is followed once.
        if f".{name}[]" not in path:
            yield from schema_fields(field, document, f"{path}.{name}")
    yield from schema_fields(schema.get("items"), document, f"{path}[]")
    yield from schema_fields(schema.get("additionalProperties"), document, f"{path}.*")


def document_fields(document: Any, path: str = "") -> Iterator[str]:
    """Yields the path of every field of a JSON document."""
    if isinstance(document, dict):
        for name, value in document.items():
            yield f"{path}.{name}"
            yield from document_fields(value, f"{path}.{name}")
    elif isinstance(document, list):
        for value in document:
            yield from document_fields(value, f"{path}[]")
