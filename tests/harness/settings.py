"""What the test command selects: the binary, the size of the tests, their seed and the catalog's layout."""

import os
import secrets
from pathlib import Path

BINARY = Path(os.environ.get("CAIRN_TEST_BINARY", Path(__file__).parents[2] / "target/debug/cairn"))
SUITE_DIRECTORY = Path(os.environ.get("CAIRN_TEST_DIRECTORY", ".")).absolute()
# Changes only sizes and seeds, and never whether a test or an assertion runs.
LONG = "CAIRN_LONG" in os.environ
# Gives the store of `GatewayTest.clustered` a second catalog database, which gets all buckets.
SHARDED = "CAIRN_TEST_SHARDED" in os.environ
# Follows the rules of the crate cairn-seeds: fixed by default, new with LONG, and replayed with CAIRN_SEED.
SEED = int(os.environ.get("CAIRN_SEED", secrets.randbits(48) if LONG else 0))
