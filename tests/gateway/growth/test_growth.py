"""No admin endpoint and no job reads more in a store of ten times the size than it has declared."""

import datetime
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from string import Template

import pytest
from gateway.growth.aged import AgedStore, key_of
from gateway.growth.costs import LOG_FILTER, Cost, Costs, Growth
from gateway.growth.declared import CALLS, JOBS, SCANS, UNMEASURED, UNMEASURED_JOBS, Call
from harness import LONG, Gateway, Sandbox, eventually, http_get

# The first fetch of a range has 32 rows, which even the small store must fill.
SMALL = 200 if LONG else 40
LARGE = 10 * SMALL
JOB_GROWTH = {name: growth for growth, names in JOBS.items() for name in names.split()}


@dataclass
class Measurement:
    jobs: dict[str, Cost]
    # In the order of CALLS. A request that has failed has its response instead.
    calls: list[Cost | str]


@pytest.fixture(scope="module")
def store() -> Iterator[AgedStore]:
    machine = Sandbox("growth")
    store = AgedStore(
        machine,
        CAIRN_LOG=LOG_FILTER,
        CAIRN_CONSOLE_LISTEN=machine.free_address(),
        CAIRN_METRICS_LISTEN=machine.free_address(),
        CAIRN_OIDC_ISSUER=f"https://{machine.free_address()}",
    )
    store.add_rare_features()
    yield store
    machine.close()


@pytest.fixture(scope="module")
def other(store: AgedStore) -> Gateway:
    """An embedded store, which also serves as a remote."""
    return Gateway(store.machine, "other", "cairn serve --data other")


@pytest.fixture(scope="module")
def measurements(store: AgedStore, other: Gateway) -> list[Measurement]:
    return [measure(store, other, size) for size in (SMALL, LARGE)]


def measure(store: AgedStore, other: Gateway, size: int) -> Measurement:
    store.grow(tenants=size, blobs=size)
    costs = Costs(store.gateway)
    store.api("audit", {"settleSeconds": 1})
    eventually("the audit has ended", lambda: store.api("audit")["state"] == "done")
    # The first pass of a job may end before the gateway can take leases.
    for name in SCANS:
        costs.highest(name, rows_min=size)
    jobs = {name: costs.highest(name) for name in JOB_GROWTH}
    tenant = f"among-{size}"
    store.onboard(tenant)
    other.s3.create_bucket(Bucket=tenant, ObjectLockEnabledForBucket=True)
    yesterday = datetime.datetime.now(datetime.UTC).date() - datetime.timedelta(days=1)
    variables = {"tenant": tenant, "key": key_of(tenant), "other": other.endpoint, "yesterday": str(yesterday)}
    calls = [run(store, costs, call, variables) for call in CALLS]
    # The calls give some jobs work, so later passes count only for the jobs that had not read anything.
    jobs |= {name: costs.highest(name) for name, cost in jobs.items() if cost == Cost()}
    metrics = http_get(f"http://{store.variables['CAIRN_METRICS_LISTEN']}/metrics")
    assert set(re.findall(r"^cairn_log_lines_dropped_total\S* (\d+)", metrics, re.MULTILINE)) == {"0"}
    return Measurement(jobs, calls)


def run(store: AgedStore, costs: Costs, call: Call, variables: dict[str, str]) -> Cost | str:
    variables["now"] = datetime.datetime.now(datetime.UTC).isoformat()
    line, body = json.loads(Template(json.dumps([call.line, call.body])).safe_substitute(variables))
    method, target = line.split()
    cause = f"method={method} path=/v1/{target.partition('?')[0]}"
    costs.forget(cause)
    status, response = store.request(method, f"/v1/{target}", body)
    if status >= 300:
        return str(response)
    variables.update({name: str(response[field]) for name, field in call.keeps.items()})
    return costs.highest(cause)


def check(growth: Growth, small: Cost | str, large: Cost | str) -> None:
    print(small, large)
    assert isinstance(small, Cost), small
    assert isinstance(large, Cost), large
    assert growth.allows(small, large, LARGE - SMALL), f"not {growth.name}: {small} with {SMALL} tenants, {large} with {LARGE}"


def test_every_endpoint_is_declared(store: AgedStore) -> None:
    without_call = set()
    for path, methods in store.api("openapi.json")["paths"].items():
        target = re.sub(r"\{\w+\}", "[^/?]+", path.removeprefix("/v1/"))
        for method, operation in methods.items():
            if not any(re.fullmatch(rf"{method.upper()} {target}(\?.*)?", call.line) for call in CALLS):
                without_call.add(operation["operationId"])
    assert without_call == set(" ".join(UNMEASURED.values()).split()), "update tests/gateway/growth/declared.py"


def test_every_job_is_declared(store: AgedStore, other: Gateway) -> None:
    names = {job["name"] for job in store.api("jobs")["items"] + other.admin("job list")["items"]}
    assert names == {*JOB_GROWTH, *" ".join(UNMEASURED_JOBS.values()).split()}, "update tests/gateway/growth/declared.py"


@pytest.mark.parametrize("index", range(len(CALLS)), ids=[call.line for call in CALLS])
def test_endpoint(measurements: list[Measurement], index: int) -> None:
    check(CALLS[index].growth, *(each.calls[index] for each in measurements))


@pytest.mark.parametrize("name", JOB_GROWTH)
def test_job(measurements: list[Measurement], name: str) -> None:
    check(JOB_GROWTH[name], *(each.jobs[name] for each in measurements))


def test_a_scan_of_all_tenants_is_noticed(measurements: list[Measurement]) -> None:
    index = [call.line for call in CALLS].index("DELETE accounts/$number")
    for costs in [[each.calls[index] for each in measurements], [each.jobs["history-pruning"] for each in measurements]]:
        with pytest.raises(AssertionError, match="not CONSTANT"):
            check(Growth.CONSTANT, *costs)
