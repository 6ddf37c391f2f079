"""A store changes over to mutual TLS while it takes writes, and never returns to plain text (ADR 124)."""

import threading
from concurrent.futures import ThreadPoolExecutor

from harness import BUCKET, ZONES, Cluster, Gateway, Machine, Postgres, eventually

from cluster.zone_faults.zones import Store, content

REQUEST = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
LEAF = "-addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1"
REFUSAL = "the server has no TLS, which this zone requires"


class Changing(Cluster):
    """Starts in plain text, with its certificates ready."""

    def __init__(self, machine: Machine, name: str) -> None:
        self.files, self.has_tls = machine.directory / f"{name}-tls", False
        self.files.mkdir()
        super().__init__(machine, name)
        self.issue(days=2)
        self.permit_plain_text(True)
        lines = ["https.client.enabled = true"]
        lines += [f'{table}.ca = "{self.files}/ca.crt"' for table in ("grpc", "https.master", "https.volume", "https.client")]
        for table in ("grpc.master", "grpc.volume", "grpc.client", "https.master", "https.volume", "https.client"):
            lines += [f'{table}.{key} = "{self.files}/own.pem"' for key in ("cert", "key")]
        (self.files / "security.toml").write_text("\n".join(lines))

    def issue(self, days: int) -> None:
        """Replaces the CA and the certificate, which the servers and the gateways share."""
        self.machine.output(f"""cd {self.files}
            {REQUEST} -subj /CN=authority -keyout ca.key -out ca.crt
            {REQUEST} -subj /CN=own {LEAF} -days {days} -CA ca.crt -CAkey ca.key -keyout own.key -out own.crt
            cat own.crt own.key > own.pem""")

    def permit_plain_text(self, is_permitted: bool) -> None:
        (self.files / "plain-text").write_text(str(is_permitted).lower())

    def spawn(self, *arguments: str, prefix: str = "") -> None:
        super().spawn(*([f"-config_dir={self.files}"] if self.has_tls else []), *arguments, prefix=prefix)

    def restart(self, has_tls: bool) -> None:
        self.stop()
        self.has_tls = has_tls
        self.start()

    def table(self) -> str:
        files = {"ca": "ca.crt", "cert": "own.pem", "key": "own.pem"}
        keys = [f'{protocol}_{key} = "{self.files}/{file}"' for protocol in ("grpc", "https") for key, file in files.items()]
        keys += [f'name = "{self.name}"', f'masters = ["{self.address}"]', f'plain_text_file = "{self.files}/plain-text"']
        return "\n".join(["[[zones]]", *keys, ""])


class Changeover(Store):
    def gateway_named(self, name: str) -> Gateway:
        self.metrics = {"geneva": self.free_address()}
        return Gateway.configured(self, name, self.tables, CAIRN_METRICS_LISTEN=self.metrics["geneva"])

    def awaiting(self) -> list[str]:
        return [zone["name"] for zone in self.status()["zones"] if zone.get("awaitsTls")]

    def write_until(self, stopped: threading.Event) -> None:
        while not stopped.wait(0.2):
            key = f"replicated-{len(self.keys)}"
            self.gateway.s3.put_object(Bucket=BUCKET, Key=key, Body=content(key))
            self.keys.append(key)

    def wait_until_healthy(self) -> None:
        self.succeeds("zone wait --timeout 120s")

    def test_the_zones_change_over_one_at_a_time_and_for_good(self) -> None:
        clusters = [Changing(self, name) for name in ZONES]
        geneva = clusters[0]
        postgres = Postgres(self, "postgres")
        self.tables = f'[postgresql]\nconnection = "{postgres.create("cairn")}"\nreplication = "waived"\n'
        self.tables += f'[[additional_databases]]\nconnection = "{postgres.create("second")}"\n'
        self.tables += "".join(cluster.table() for cluster in clusters)
        self.environment["CAIRN_CHUNK_CACHE_SIZE"] = "0"
        eventually("SeaweedFS runs", lambda: all(cluster.is_up() for cluster in clusters))
        self.gateway = self.gateway_named("gateway")
        self.gateway.wait_for("serving")
        self.gateway.s3.create_bucket(Bucket=BUCKET)
        self.wait_until_healthy()
        self.assertEqual(self.awaiting(), ZONES)
        self.assertRegex(self.gateway.run("status").stdout, "Zone gland: SeaweedFS has no TLS yet.*zone can-stop gland")
        self.assertEqual(self.metric('cairn_zone_awaits_tls{zone="gland"}'), 1)

        geneva.permit_plain_text(False)
        eventually("open connections end with the permission", lambda: REFUSAL in self.status_text())
        geneva.permit_plain_text(True)
        self.wait_until_healthy()

        stopped = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(self.write_until, stopped)
            try:
                for number, cluster in enumerate(clusters, 1):
                    cluster.restart(has_tls=True)
                    eventually(f"{cluster.name} has TLS", lambda rest=ZONES[number:]: self.awaiting() == rest)
                    self.wait_until_healthy()
            finally:
                stopped.set()
        writer.result()
        self.assertGreater(len(self.keys), len(ZONES))
        self.assert_readable()

        geneva.restart(has_tls=False)
        eventually("the gateway refuses despite the permission", lambda: REFUSAL in self.status_text())
        geneva.permit_plain_text(False)
        self.gateway.stop()
        self.gateway = self.gateway_named("later")
        eventually("a later gateway refuses", lambda: REFUSAL in self.status_text())

        expiry = 'cairn_tls_not_after_seconds{listener="geneva/https"}'
        before = self.metric(expiry)
        geneva.issue(days=30)
        geneva.restart(has_tls=True)
        self.wait_until_healthy()
        self.assertAlmostEqual(self.metric(expiry) - before, 28 * 86400, delta=3600)
        clusters[1].stop()
        clusters[2].stop()
        eventually("geneva serves with the new certificates", lambda: all(map(self.is_readable, self.keys)))
