"""The hosts of a scenario. xtask gives each scenario its own pytest process, namespaces and directory."""

import os
import subprocess
from collections.abc import Iterator

import load
import machines
import pytest
import three_hosts
from three_hosts import HOSTS


@pytest.fixture
def empty_hosts() -> Iterator[None]:
    """Prepares the network. After the scenario, every acknowledged object must be readable."""
    os.chdir(os.environ["CAIRN_TEST_DIRECTORY"])
    machines.create_network(HOSTS)
    try:
        yield
        print(f"measured: {load.verify()} objects read back", flush=True)
    finally:
        for host in HOSTS:
            with open(f"{host.name}.log", "w") as log:
                subprocess.run(host.ssh("sudo journalctl --no-pager --merge"), stdout=log)
        machines.remove(HOSTS)
        machines.sh("rm -f cairn_*.deb")


@pytest.fixture
def store(empty_hosts: None) -> None:
    """A healthy store with a load balancer, one object, a backup and the promotion gate."""
    three_hosts.install()
    three_hosts.protected()
