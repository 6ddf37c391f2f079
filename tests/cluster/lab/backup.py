"""Runs the oracle of backups against the gateway that has this endpoint and this data directory.

    backup.py record FILE ENDPOINT DATA     fills a tenant, and saves its keys and all that is seen of it
    backup.py compare FILE ENDPOINT DATA    fails unless the same is seen
"""

import pickle
import sys
from pathlib import Path

from cluster.backup_oracle import Subject, assert_same, create_bucket, create_tenant, seen


def main(task: str, file: str, endpoint: str, data: str) -> None:
    subject = Subject(endpoint, Path(data))
    if task == "record":
        keys = create_tenant(subject)
        create_bucket(subject, keys, "furnished")
        Path(file).write_bytes(pickle.dumps((keys, seen(subject, keys))))
    else:
        keys, expected = pickle.loads(Path(file).read_bytes())
        assert_same(expected, seen(subject, keys))
        print(f"       {len(expected)} responses are unchanged at {endpoint}")


if __name__ == "__main__":
    main(*sys.argv[1:])
