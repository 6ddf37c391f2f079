"""Records or compares the usage history of the buckets that contents_format_3.py and contents_format_4.py have deleted.

Usage: usage_history.py record|verify FILE

Cairn refuses a range that has aged by its wall clock, so `verify` needs a gateway whose clock shows the end of the day `to`.
"""

import json
import sys
from pathlib import Path
from typing import Any

from clients import admin
from snapshot import HAS_FORMAT_4, differences


def history(first: str, last: str) -> dict[str, Any]:
    """Hours and days are separate records. Cairn reads the latter for days that are complete."""
    buckets = ("metered", "billed") if HAS_FORMAT_4 else ("metered",)

    def items(bucket: str, step: str) -> Any:
        return admin("GET", f"/v1/usage?bucket={bucket}&from={first}&to={last}&step={step}")["items"]

    return {step: [item for bucket in buckets for item in items(bucket, step)] for step in ("hour", "day")}


def main(action: str, file: Path) -> None:
    if action == "record":
        span = admin("GET", "/v1/usage?bucket=metered&from=yesterday")
        first, last = span["from"][:10], span["to"][:10]
        file.write_text(json.dumps({"from": first, "to": last, **history(first, last)}, indent=1, sort_keys=True) + "\n")
        return
    recorded = json.loads(file.read_text())
    first, last = recorded.pop("from"), recorded.pop("to")
    if problems := list(differences(recorded, history(first, last), file.name, False)):
        sys.exit("\n".join(problems))
    print(f"the usage history matches {file.name}")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
