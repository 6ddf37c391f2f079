"""A clustered store whose catalog is under Patroni."""

import json
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from etcd_server import PASSWORD, USER
from harness import BUCKET, ZONES, Cluster, Gateway, Sandbox, body, client, eventually, zone_tables
from members import SECRET, PatroniCluster


class Store:
    """Three SeaweedFS zones, a `PatroniCluster` with these `options`, and gateways. The bucket `BUCKET` exists.

    Early failover needs two gateways. They are in the zones of the standbys.
    """

    def __init__(self, machine: Sandbox, *, early_failover: bool = True, **options: Any) -> None:
        self.machine, self.early_failover = machine, early_failover
        self.zones = [Cluster(machine, zone) for zone in ZONES]
        self.cluster = PatroniCluster(machine, **options)
        primary = self.cluster.members[0]
        primary.sql(f"CREATE ROLE cairn LOGIN PASSWORD '{SECRET}' IN ROLE pg_read_all_stats")
        primary.sql("CREATE DATABASE cairn OWNER cairn STRATEGY file_copy")
        self.gateways = [self.gateway(f"gateway-{zone}", zone) for zone in ZONES[1 : 3 if early_failover else 2]]
        self.gateways[0].s3.create_bucket(Bucket=BUCKET)
        self.s3 = client(self.gateways[0].endpoint, read_timeout=10)

    def secret_file(self, name: str, text: str) -> str:
        file = self.machine.directory / name
        file.touch(0o600)
        file.write_text(text)
        return str(file)

    def gateway(self, name: str, zone: str = ZONES[1], **options: Any) -> Gateway:
        """Starts a gateway. `options` go to `Gateway`."""
        members, etcd = self.cluster.members, self.cluster.etcd
        hosts, ports = ",".join("127.0.0.1" for _ in members), ",".join(str(member.proxy.port) for member in members)
        lines = [
            f'own_zone = "{zone}"',
            "[postgresql]",
            f'connection = "host={hosts} port={ports} user=cairn dbname=cairn"',
            f'password_file = "{self.secret_file("postgresql-password", SECRET)}"',
            "[patroni]",
            f"etcd = {json.dumps(list(etcd.urls.values()))}",
            'scope = "cairn"',
            f"early_failover = {str(self.early_failover).lower()}",
            *(f'etcd_{key} = "{file}"' for key, file in zip(["ca", "cert", "key"], etcd.tls_files, strict=False)),
        ]
        if etcd.has_password:
            lines += [f'etcd_user = "{USER}"', f'etcd_password_file = "{self.secret_file("etcd-password", PASSWORD)}"']
        return Gateway.configured(self.machine, name, "\n".join([*lines, zone_tables(self.zones)]), **options)

    def try_put(self, key: str) -> bool:
        """Whether the store has acknowledged the object within 10 s."""
        try:
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=body(key))
        except (BotoCoreError, ClientError):
            return False
        return True

    def put(self, *keys: str) -> None:
        """Repeats each request until the store acknowledges it."""
        for key in keys:
            eventually(f"the store has acknowledged {key}", lambda key=key: self.try_put(key), seconds=180)

    def keys(self) -> set[str]:
        """Lists the bucket, as soon as the store responds."""

        def listing() -> Any:
            try:
                return self.s3.list_objects_v2(Bucket=BUCKET)
            except (BotoCoreError, ClientError):
                return None

        return {row["Key"] for row in eventually("the store lists the bucket", listing, seconds=180).get("Contents", [])}
