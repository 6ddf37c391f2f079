"""The tests share a control plane, and run one at a time because each replaces its nodes."""

from collections.abc import Iterator

import pytest
from simulated import ControlPlane, Release


@pytest.fixture(scope="session")
def plane() -> Iterator[ControlPlane]:
    started = ControlPlane()
    yield started
    started.close()


@pytest.fixture
def release(plane: ControlPlane) -> Release:
    return Release(plane)
