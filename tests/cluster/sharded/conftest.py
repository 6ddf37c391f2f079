"""The tests of a file share one store, and leave both of its databases running."""

from collections.abc import Iterator
from typing import Any

import pytest
from cluster.sharded.store import Store
from harness import SEED, SUITE_DIRECTORY


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Any:
    """Keeps the tests of a file on one worker. By default, each worker would start its own store for the file."""
    from xdist.scheduler import LoadFileScheduling

    return LoadFileScheduling(config, log)


@pytest.fixture(scope="module")
def servers(request: pytest.FixtureRequest) -> Iterator[Store]:
    """The store before its first gateway starts. A file that needs other settings overrides `store`."""
    print(f"CAIRN_SEED={SEED}; the logs are in {SUITE_DIRECTORY}")
    servers = Store(request.path.stem)
    yield servers
    servers.close()


@pytest.fixture(scope="module")
def store(servers: Store) -> Store:
    """A healthy store whose new buckets go to both databases."""
    servers.serve()
    servers.wait_until_healthy()
    return servers
