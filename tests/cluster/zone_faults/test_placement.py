"""Zones and PostgreSQL servers that share a datacentre or a host are reported. Each loopback address stands for a host."""

import contextlib
import http.server
import json
import socket
import socketserver
import ssl
import threading
import urllib.parse
import urllib.request
from typing import Any

import pytest
from harness import ZONES, Cluster, Gateway, Machine, Postgres, VolumeServer, eventually, http_get, serve_http, stop, zone_tables

HOSTS = dict(zip(ZONES, ["127.0.0.1", "127.0.0.2", "127.0.0.3"], strict=True))
SPARE_HOST = "127.0.0.4"


class Site(Cluster):
    def __init__(self, machine: Machine, zone: str) -> None:
        self.host = HOSTS[zone]
        super().__init__(machine, zone, f"-dataCenter=dc-{zone}")


class AddedServer(VolumeServer):
    def __init__(self, site: Site, host: str, *options: str) -> None:
        self.host, self.options = host, options
        super().__init__(site, f"added-{host}")
        eventually("the master knows the server", lambda: site.knows(self))

    def spawn(self, *arguments: str, prefix: str = "") -> None:
        super().spawn(*arguments, *self.options, prefix=prefix)

    def restart(self, *options: str) -> None:
        self.stop()
        eventually("the master has dropped the server", lambda: not self.master.knows(self))
        self.options = options
        self.start()


class Route(socketserver.ThreadingTCPServer):
    """Forwards a standby's connections from the address `host`, because libpq cannot choose its source address."""

    daemon_threads = True
    block_on_close = False

    def __init__(self, machine: Machine, primary: Postgres, host: str) -> None:
        super().__init__(("127.0.0.1", machine.free_port()), socketserver.BaseRequestHandler)
        self.primary, self.host = primary, host
        threading.Thread(target=self.serve_forever, daemon=True).start()
        machine.addCleanup(self.server_close)
        machine.addCleanup(self.shutdown)

    def finish_request(self, request: Any, _: Any) -> None:
        def copy(source: socket.socket, target: socket.socket) -> None:
            with contextlib.suppress(OSError):
                while data := source.recv(1 << 16):
                    target.sendall(data)
            with contextlib.suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)

        address = ("127.0.0.1", self.primary.port)
        with contextlib.suppress(OSError), socket.create_connection(address, source_address=(self.host, 0)) as upstream:
            threading.Thread(target=copy, args=(request, upstream), daemon=True).start()
            copy(upstream, request)


class Database:
    """A primary on geneva's host, and two synchronous standbys."""

    def __init__(self, machine: Machine, name: str) -> None:
        self.machine = machine
        self.primary = Postgres(machine, name, fsync="on", synchronous_standby_names="ANY 1 (gland, lucerne)")
        with (self.primary.directory / "pg_hba.conf").open("a") as rules:
            rules.write("host replication all 127.0.0.0/8 trust\n")
        self.primary.execute("SELECT pg_reload_conf()")
        self.routes = {zone: Route(machine, self.primary, HOSTS[zone]) for zone in ZONES[1:]}
        self.standbys = {zone: self.start_standby(zone) for zone in self.routes}
        self.wait_for_standbys()
        self.connection = self.primary.create("cairn")

    def start_standby(self, zone: str) -> Postgres:
        source = f"host=127.0.0.1 port={self.routes[zone].server_address[1]} user=postgres application_name={zone}"
        settings = {"primary_conninfo": source, "wal_retrieve_retry_interval": "100ms"}
        return Postgres(self.machine, f"{self.primary.name}-{zone}", self.primary, is_standby=True, **settings)

    def wait_for_standbys(self) -> None:
        query = "SELECT host(client_addr) FROM pg_stat_replication WHERE sync_priority > 0 AND flush_lsn IS NOT NULL ORDER BY 1"
        command = f"psql -At '{self.primary.connection('postgres')}' -c '{query}'"
        expected = sorted(self.routes[zone].host for zone in self.standbys)
        eventually("the standbys are connected", lambda: self.machine.output(command).split() == expected)

    def move(self, zone: str, host: str) -> None:
        self.routes[zone].host = host
        self.primary.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
        self.wait_for_standbys()

    def lose(self, zone: str) -> None:
        stop(self.standbys.pop(zone).process)
        self.wait_for_standbys()


@pytest.mark.extended
class Placement(Machine):
    def start(self, databases: int = 1) -> None:
        self.sites = [Site(self, zone) for zone in ZONES]
        self.databases = [Database(self, f"postgres-{number}") for number in range(databases)]
        first, *others = (f'connection = "{database.connection}"\nfailover = "external"\n' for database in self.databases)
        additional = "".join(f"[[additional_databases]]\n{table}" for table in others)
        self.metrics, self.console = self.free_address(), self.free_address()
        tables = f"[postgresql]\nwatchdog = true\n{first}{zone_tables(self.sites)}{additional}"
        listeners = {"CAIRN_METRICS_LISTEN": self.metrics, "CAIRN_CONSOLE_LISTEN": self.console}
        self.gateway = Gateway.configured(self, "gateway", tables, **listeners)
        self.gateway.succeeds("zone wait --timeout 120s")

    def overview_has(self, *texts: str) -> bool:
        origin, link = f"http://{self.console}", self.gateway.admin("console")["url"].split("#")[1]
        form = urllib.parse.urlencode({"link": link}).encode()
        with urllib.request.urlopen(urllib.request.Request(f"{origin}/admin/sign-in", form, {"origin": origin})) as response:
            headers = {"cookie": response.headers["set-cookie"].split(";")[0], "x-cairn-proof": json.load(response)["proof"]}
        with urllib.request.urlopen(urllib.request.Request(f"{origin}/admin", headers=headers)) as response:
            page = response.read().decode()
        return all(text in page for text in texts)

    def expect(self, datacentres: list[str], hosts: list[str], unknown: list[str]) -> Any:
        """Returns the status. On a busy machine a server can respond too late, and its place is then unknown."""
        expected = {"sharedDatacentres": datacentres, "sharedHosts": hosts, "unknown": unknown}

        def status() -> Any:
            found = self.gateway.admin("status")
            print(found.get("placement"))
            return found if found.get("placement") == expected else None

        found = eventually(f"the placement is {expected}", status, 60)
        for sentence in datacentres + hosts:
            self.assertFalse(found["safe"])
            self.assertIn(sentence, " ".join(found["attention"]))
        return found

    def expect_everywhere(self, datacentres: list[str], hosts: list[str], unknown: list[str], words: str, answer: str) -> None:
        """`words` are in the text of `status`, and `answer` is in the console."""
        counts = {"shared_datacentre": len(datacentres), "shared_host": len(hosts), "unknown": len(unknown)}
        samples = [f'cairn_placement_findings{{kind="{kind}"}} {count}\n' for kind, count in counts.items()]

        def is_exported() -> bool:
            # The metrics use the result of the last check.
            self.expect(datacentres, hosts, unknown)
            text = http_get(f"http://{self.metrics}/metrics")
            return all(sample in text for sample in samples)

        eventually(f"the metrics have {samples}", is_exported, 60)
        sentences = datacentres + hosts + unknown
        eventually(f"the status says {words}", lambda: words in self.gateway.run("status").stdout, 60)
        eventually(f"the console says {answer}", lambda: self.overview_has(answer, *sentences), 60)
        findings = json.loads(self.shell("cairn doctor --json --config gateway.toml").stdout)["findings"]
        levels = [("warning", text) for text in datacentres + hosts] + [("good", text) for text in unknown]
        self.assertEqual(
            [(finding["level"], finding["found"]) for finding in findings if finding["check"] == "placement"],
            levels or [("good", "No zones or PostgreSQL servers share a datacentre.")],
        )

    def test_hosts(self) -> None:
        self.start()
        self.expect_everywhere([], [], [], "safe: it survives the loss of any one zone", "Yes, any one")

        added = AddedServer(self.sites[1], SPARE_HOST)
        unknown = "The datacentre of the zone gland is unknown: no volume server on the same host has the option -dataCenter."
        self.expect_everywhere([], [], [unknown], "may share a datacentre", "Cairn cannot verify that")
        self.assertTrue(self.expect([], [], [unknown])["safe"], "scripts keep working where Cairn cannot see the placement")

        added.restart("-dataCenter=dc-geneva")
        datacentres = ["The zones geneva and gland share the datacentre dc-geneva."]
        AddedServer(self.sites[1], HOSTS["lucerne"], "-dataCenter=dc-gland")
        hosts = ["The zones gland and lucerne share the host 127.0.0.3."]
        self.expect_everywhere(datacentres, hosts, [], "one failure could lose it", "not fully redundant")

    def test_each_database_of_a_sharded_catalog(self) -> None:
        self.start(databases=2)
        self.expect([], [], [])
        self.databases[1].move("lucerne", HOSTS["geneva"])
        servers = "The PostgreSQL servers 127.0.0.1 (primary) and lucerne of catalog database 1"
        datacentres, hosts = [f"{servers} share the datacentre dc-geneva."], [f"{servers} share the host 127.0.0.1."]
        self.expect(datacentres, hosts, [])
        self.databases[0].lose("gland")
        self.expect(datacentres, hosts, ["A PostgreSQL server of catalog database 0 is not connected, so its place is unknown."])

        # Each database's standbys count, also without a witness.
        self.databases[1].lose("gland")
        for number, name in enumerate(["The catalog database", "Catalog database 1"]):
            sample = f'cairn_catalog_quorum_missing_members{{database="{number}",kind="postgresql"}} 1\n'
            eventually(sample, lambda sample=sample: sample in http_get(f"http://{self.metrics}/metrics"), 60)
            finding = f"{name} has 1 of 2 synchronous standbys"
            eventually(finding, lambda finding=finding: finding in self.gateway.succeeds("zone status"), 60)
        self.assertEqual(self.gateway.run("zone wait --timeout 1s").returncode, 1)

    def serve_endpoint_slices(self) -> None:
        """Imitates the API server, because a real one refuses loopback addresses in an EndpointSlice."""
        test, released = self, threading.Event()
        self.addCleanup(released.set)

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status = test.api_status
                if status is None:
                    released.wait()
                    return
                if self.headers["authorization"] != "Bearer rotated":
                    status = 401
                elif self.path.rstrip("?") != "/apis/discovery.k8s.io/v1/namespaces/storage/endpointslices":
                    status = 404
                slices = {"items": [{"endpoints": [endpoint]} for endpoint in test.endpoints]}
                failure = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": status}
                body = json.dumps(slices if status == 200 else failure).encode()
                self.send_response(status)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        extensions = "-addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        self.output(f"mkdir account; openssl req -x509 -nodes -subj /CN=api -keyout api.key -out account/ca.crt {extensions}")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.directory / "account/ca.crt", self.directory / "api.key")
        self.environment |= {
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(serve_http(self, Handler, tls)),
            "CAIRN_KUBERNETES_NAMESPACE": "storage",
            "CAIRN_KUBERNETES_CREDENTIALS": "account",
        }

    def schedule(self, *nodes: str) -> None:
        """Puts the pod with each address on `NODE@ZONE`, or on a `NODE` without a label."""
        self.endpoints = []
        for (name, host), place in zip(HOSTS.items(), nodes, strict=False):
            node, _, zone = place.partition("@")
            endpoint = {"addresses": [host], "nodeName": node, "targetRef": {"name": f"pod-{name}"}}
            self.endpoints.append(endpoint | ({"zone": zone} if zone else {}))

    def test_kubernetes(self) -> None:
        """The labels of the volume servers differ, as with the chart, but only the nodes count."""

        def unknown(cause: str, servers: str = "127.0.0.1 (primary), gland and lucerne") -> list[str]:
            groups = ["zones geneva, gland and lucerne", f"PostgreSQL servers {servers}"]
            return [f"The datacentre of the {group} is unknown: {cause}." for group in groups]

        def shared(place: str) -> list[str]:
            groups = ["zones geneva and lucerne", "PostgreSQL servers pod-geneva and pod-lucerne"]
            return [f"The {group} share the {place}." for group in groups]

        self.api_status: int | None = 200
        self.schedule("a@x", "b@y", "c@z")
        self.serve_endpoint_slices()
        self.start()
        self.assertIn("account/token", self.gateway.run("status").stdout, "the gateway serves without the token")
        (self.directory / "account/token").write_text("rotated\n")
        self.expect([], [], [])

        self.schedule("a@x", "b@y", "c@x")
        self.expect_everywhere(shared("datacentre x"), [], [], "SHARE", "not fully redundant")
        self.schedule("a", "b", "a")
        no_label = unknown("a node lacks the label topology.kubernetes.io/zone", "pod-geneva, pod-gland and pod-lucerne")
        self.expect([], shared("host a"), no_label)
        self.schedule()
        self.expect([], [], unknown("no Service in the gateway's namespace has the address"))

        blind = "Cairn cannot find the nodes of pods"
        self.api_status = 403
        refusal = "the gateway's service account needs the verb `list` on the EndpointSlices in storage"
        self.expect([], [], unknown(f"{blind}: {refusal}"))
        self.api_status = None
        self.expect([], [], unknown(f"{blind}: no response within 2 s"))
        doctor = "cairn doctor --config gateway.toml"
        without = self.shell(doctor, CAIRN_KUBERNETES_NAMESPACE="", CAIRN_KUBERNETES_CREDENTIALS="").stdout
        self.assertIn(unknown(f"{blind}: kubernetes.namespace is not set")[0], without)
        self.assertIn("expected a namespace name", self.shell(doctor, CAIRN_KUBERNETES_NAMESPACE="a/b").stderr)
