"""What an administrator runs and opens. As a program, it times each with 10,000 tenants and a primary that is 20 ms away."""

import functools
import json
import time
import urllib.request
from collections.abc import Callable
from urllib.parse import urlencode

from gateway.growth.aged import AgedStore, tenant_name
from harness import Sandbox, eventually, http_get

TENANT = tenant_name(7)
OF_TENANT = ["buckets", "keys", "users", "people", "usage", "usage/history", "usage/limits", "history", "requests"]
PAGES = [
    *["", "/tenants", "/tenants?search=tenant-0009", "/keys?find=tenant-0009"],
    *(f"/buckets/{TENANT}/data{tab}" for tab in ["", "/access", "/lifecycle", "/settings", "/history"]),
    *["/jobs", "/queues", "/trash", "/imports", "/audit"],
    *(f"/{page}?tenant={TENANT}" for page in OF_TENANT),
]
COMMANDS = ["status", "admin usage", "admin tenant list", "admin key list", "admin account list", "admin import check-policies"]


class Administrator:
    """Starts a store with this many tenants, and signs in to its console."""

    def __init__(self, machine: Sandbox, tenants: int, is_distant: bool = False, **variables: str) -> None:
        self.console = machine.free_address()
        self.metrics = machine.free_address()
        self.store = AgedStore(
            machine, is_distant, CAIRN_CONSOLE_LISTEN=self.console, CAIRN_METRICS_LISTEN=self.metrics, **variables
        )
        self.store.grow(tenants)
        self.headers = {"origin": f"http://{self.console}"}
        form = urlencode({"link": self.store.api("console-links", {})["url"].split("#")[1]}).encode()
        with urllib.request.urlopen(urllib.request.Request(f"http://{self.console}/admin/sign-in", form, self.headers)) as reply:
            self.headers |= {"cookie": reply.headers["set-cookie"].split(";")[0], "x-cairn-proof": json.load(reply)["proof"]}
        eventually("the sizes are sampled", lambda: tenant_name(tenants - 1) in self.scrape())

    def open(self, page: str) -> str:
        with urllib.request.urlopen(urllib.request.Request(f"http://{self.console}/admin{page}", None, self.headers)) as reply:
            assert "sign-in" not in reply.url
            return str(reply.read().decode())

    def run(self, command: str) -> str:
        result = self.store.machine.shell(f"cairn {command} --data gateway")
        assert result.stdout, result.stderr
        return result.stdout

    def scrape(self) -> str:
        return http_get(f"http://{self.metrics}/metrics/buckets")


def print_times(administrator: Administrator) -> None:
    visits: dict[str, Callable[[], str]] = {"/metrics/buckets": administrator.scrape}
    visits |= {command: functools.partial(administrator.run, command) for command in COMMANDS[:4]}
    visits |= {f"/admin{page}": functools.partial(administrator.open, page) for page in [*PAGES, "/usage.csv"]}
    administrator.store.delay.seconds = 0.02
    for number, (name, visit) in enumerate(visits.items()):
        # A change empties the gateway's cache of settings.
        administrator.store.api(f"tenants/{TENANT}/quota", {"buckets": 10 + number})
        started = time.monotonic()
        text = visit()
        print(f"{time.monotonic() - started:6.2f} s {len(text):9} characters  {name}", flush=True)
        if name == "status":
            print(text)


if __name__ == "__main__":
    sandbox = Sandbox("visits")
    try:
        print_times(Administrator(sandbox, 10_000, is_distant=True))
    finally:
        sandbox.close()
