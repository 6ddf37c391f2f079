"""The commands, the console's pages and the buckets' metrics send no query for each tenant, bucket or key."""

import json
import re
import uuid
from collections.abc import Callable, Iterator

import pytest
from gateway.growth.aged import tenant_name
from gateway.growth.costs import LOG_FILTER, STATEMENT, Cost
from gateway.growth.visits import COMMANDS, PAGES, TENANT, Administrator
from harness import Sandbox

# More than a page of the admin API, and of the console.
TENANTS = 1100
BUCKETS = 101


@pytest.fixture(scope="module")
def administrator() -> Iterator[Administrator]:
    machine = Sandbox("administration")
    try:
        yield Administrator(machine, TENANTS, CAIRN_LOG=LOG_FILTER)
    finally:
        machine.close()


def cost_of(administrator: Administrator, visit: Callable[[], str], cause: str = r"admin\{") -> Cost:
    def log_so_far() -> str:
        mark = uuid.uuid4().hex
        administrator.store.request("GET", f"/v1/tenants/{mark}")
        return administrator.store.gateway.wait_for_log(f"{mark}.*a request has ended")

    start = len(log_so_far())
    assert visit()
    rows = re.findall(f"TRACE {cause}.*{STATEMENT.pattern}", log_so_far()[start:])
    assert rows, "the log has no statement"
    return Cost(len(rows), sum(map(int, rows)))


@pytest.mark.parametrize("command", COMMANDS)
def test_command(administrator: Administrator, command: str) -> None:
    assert cost_of(administrator, lambda: administrator.run(command)).statements < TENANTS / 4


@pytest.mark.parametrize("page", PAGES)
def test_page(administrator: Administrator, page: str) -> None:
    # A gateway looks for older root keys and people once.
    administrator.open(page)
    cost = cost_of(administrator, lambda: administrator.open(page))
    assert cost.statements < 100 and cost.rows < TENANTS, cost


def test_the_export_and_the_metrics(administrator: Administrator) -> None:
    assert cost_of(administrator, lambda: administrator.open("/usage.csv")).statements < TENANTS / 4
    administrator.store.api(f"tenants/{TENANT}/quota", {"buckets": 10})
    assert cost_of(administrator, administrator.scrape, cause="(?!job)").statements < TENANTS / 4


def test_the_pages_of_a_tenant_with_many_buckets_accounts_and_keys(administrator: Administrator) -> None:
    own = {"tenant": tenant_name(8)}
    for name in (f"team-{number}" for number in range(BUCKETS)):
        administrator.store.api("accounts", own | {"name": name})
        administrator.store.api("buckets", own | {"name": name})
        administrator.store.api(
            "keys", own | {"account": name, "grants": [{"scope": "bucket", "bucket": name, "access": "read"}]}
        )
    for page in ["buckets", "keys", "usage", "usage/limits"]:
        cost = cost_of(administrator, lambda page=page: administrator.open(f"/{page}?tenant={own['tenant']}"))
        assert 10 < cost.statements < BUCKETS, page
    export = cost_of(administrator, lambda: administrator.run(f"admin export --tenant {own['tenant']}"))
    assert export.statements < 2 * BUCKETS


def test_the_status_and_the_usage_cover_the_last_tenant(administrator: Administrator) -> None:
    last = tenant_name(TENANTS - 1)
    administrator.store.api(f"buckets/data/quota?tenant={last}", {"objects": 1})
    status = json.loads(administrator.run("status --json"))
    report = json.loads(administrator.run("admin usage --json"))
    assert status["usage"] == report["usage"]
    assert report["usage"]["objects"] == TENANTS
    assert report["tenants"][-1]["buckets"] == administrator.store.api(f"buckets?tenant={last}")["items"]
    assert f"data of the tenant {last} uses 100% of its quota" in " ".join(status["attention"])
