"""Every report of the store's health names exactly the servers that the test has stopped."""

import json
import re
import signal
import urllib.parse
import urllib.request

import pytest
from harness import ZONES, Machine, eventually, http_get, stop
from members import send
from store import Store

# What a report says about each kind of server.
WORDS = {"postgresql": "synchronous standbys", "etcd": "etcd members", "watchers": "promotion gate watchers"}


@pytest.mark.extended
class Redundancy(Machine):
    def overview(self) -> str:
        origin, link = f"http://{self.console}", self.gateway.admin("console")["url"].split("#")[1]
        form = urllib.parse.urlencode({"link": link}).encode()
        with urllib.request.urlopen(urllib.request.Request(f"{origin}/admin/sign-in", form, {"origin": origin})) as response:
            headers = {"cookie": response.headers["set-cookie"].split(";")[0], "x-cairn-proof": json.load(response)["proof"]}
        with urllib.request.urlopen(urllib.request.Request(f"{origin}/admin", headers=headers)) as response:
            return response.read().decode()

    def scrape(self) -> str:
        """An empty string if the machine is too busy for the scrape's deadline."""
        try:
            return http_get(f"http://{self.metrics}/metrics")
        except OSError:
            return ""

    def expect(self, **stopped: int) -> None:
        """`stopped` has the number of each kind of server that does not run. On a busy machine, a report can be unknown."""

        def missing() -> dict[str, int]:
            samples = re.findall(r'(?m)^cairn_catalog_quorum_missing_members{database="0",kind="(\w+)"} (\d+)$', self.scrape())
            return {kind: int(count) for kind, count in samples}

        def names_them(text: str) -> bool:
            sentences = re.findall(r"The catalog database has [^.]*", text)
            named = {kind for kind, words in WORDS.items() for sentence in sentences if words in sentence}
            return named == set(stopped) and not any("unknown" in sentence for sentence in sentences)

        def reports(command: str, failure: int) -> bool:
            result = self.shell(command)
            print(command, result.returncode, result.stdout, result.stderr)
            return names_them(result.stdout) and result.returncode == (failure if stopped else 0)

        def doctor_agrees() -> bool:
            findings = json.loads(self.shell("cairn doctor --json --config observer.toml").stdout)["findings"]
            return names_them(" ".join(finding["found"] for finding in findings if finding["level"] == "warning"))

        eventually(f"the metrics show {stopped}", lambda: missing() == dict.fromkeys(WORDS, 0) | stopped, 180, interval_max=1)
        if stopped:
            # Neither may succeed even once. All servers share a host here, so `can-stop` must refuse every zone.
            self.assertEqual(self.gateway.run("zone wait --timeout 2s").returncode, 1)
            self.assertEqual([self.gateway.run(f"zone can-stop {zone}").returncode for zone in ZONES], [1] * 3)
        else:
            for zone in ZONES:
                eventually(f"{zone} can stop", lambda zone=zone: self.gateway.run(f"zone can-stop {zone}").returncode == 0)
        eventually("zone wait agrees", lambda: reports("cairn admin --data observer zone wait --timeout 1s", 1))
        eventually("the status agrees", lambda: reports("cairn status --data observer", 3))
        eventually("the console agrees", lambda: names_them(self.overview()))
        eventually("the doctor agrees", doctor_agrees)

    def test_each_loss_of_redundancy_is_seen(self) -> None:
        store = Store(self, early_failover=False, other_etcd_members=ZONES[1:])
        store.gateways[0].stop()
        self.metrics, self.console = self.free_address(), self.free_address()
        self.gateway = store.gateway("observer", CAIRN_METRICS_LISTEN=self.metrics, CAIRN_CONSOLE_LISTEN=self.console)
        self.addCleanup(self.gateway.kill)
        cluster, etcd = store.cluster, store.cluster.etcd
        self.expect()

        stop(etcd.others["lucerne"], signal.SIGKILL)
        self.expect(etcd=1)
        eventually("the member is named", lambda: "(missing: lucerne)" in self.gateway.succeeds("zone status"))
        etcd.others["lucerne"] = etcd.spawn("lucerne")

        # A standby that hangs stays in `pg_stat_replication`.
        primary = cluster.wait_until_healthy()
        standby = next(member for member in cluster.members if member is not primary)
        hung = standby.processes(standby.data)
        send(hung, signal.SIGSTOP)
        self.expect(postgresql=1)
        send(hung, signal.SIGCONT)
        self.expect()

        for member in cluster.members:
            stop(member.watcher, signal.SIGKILL)
        self.expect(watchers=3)

        # No watcher is left to report that the last server cannot be approved.
        blocked = 'cairn_catalog_gate_blocked{database="0"}'
        eventually("the store is not blocked", lambda: f"{blocked} 0" in self.scrape())
        primary = cluster.wait_until_healthy()
        for member in [next(member for member in cluster.members if member is not primary), primary]:
            member.lose()
            member.expire()
        eventually("the metric shows the block", lambda: f"{blocked} 1" in self.scrape(), 180, interval_max=1)
        self.assertIn("BLOCKED", self.shell("cairn status --data observer").stdout)
