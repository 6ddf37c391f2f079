"""A clustered store whose PostgreSQL primary can fail."""

import signal

from .gateway import Gateway
from .postgres import Postgres
from .sandbox import Sandbox, stop
from .seaweedfs import ZONES, Cluster, zone_tables


class FailingOver:
    """Has three PostgreSQL servers. The third follows the second, and is its synchronous standby after the failover."""

    def __init__(self, machine: Sandbox) -> None:
        self.machine, self.clusters = machine, [Cluster(machine, zone) for zone in ZONES]
        self.servers: list[Postgres] = []
        for number in range(3):
            upstream = self.servers[-1] if self.servers else None
            settings = {"fsync": "on", "synchronous_standby_names": "ANY 1 (*)"}
            self.servers.append(Postgres(machine, f"postgres-{number}", upstream, is_standby=True, **settings))

    def gateway(self, name: str) -> Gateway:
        ports = ",".join(str(server.port) for server in self.servers)
        connection = f"host={','.join(['127.0.0.1'] * 3)} port={ports} user=postgres dbname=postgres"
        catalog = f'[postgresql]\nconnection = "{connection}"\nfailover = "external"\nwatchdog = true\n'
        return Gateway.configured(self.machine, name, catalog + zone_tables(self.clusters))

    def fail_over(self) -> None:
        stop(self.servers[0].process, signal.SIGQUIT)
        self.servers[1].execute("SELECT pg_promote()")
