"""A clustered store whose catalog has two databases, each on its own PostgreSQL server."""

import http.client
import json
import re
import socket
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from harness import ZONES, Cluster, Gateway, Postgres, Sandbox, body, client, eventually, http_get, status_of, zone_tables

# The name of the catalog's database on each server.
CATALOG = "cairn"
# The lowest `primary_wait` that a gateway accepts, in seconds.
PRIMARY_WAIT = 10
# The methods of `Postgres` that make a database unavailable.
FAULTS = ["stop", "hang"]
MIB = 1 << 20


class Store(Sandbox):
    """Starts the servers, but no gateway. `databases[N]` has the methods `stop`, `start`, `hang`, `resume` and `heal`.

    Put settings for all gateways in `environment`.
    """

    gateway: Gateway
    # A client of `gateway` with the root key. It does not retry, and stays valid after a restart.
    s3: Any

    def __init__(self, label: str) -> None:
        super().__init__(label)
        self.clusters = [Cluster(self, zone) for zone in ZONES]
        self.databases = [Postgres(self, f"postgres-{number}") for number in range(2)]
        self.connections = [database.create(CATALOG) for database in self.databases]
        self.port, self.metrics = self.free_port(), self.free_address()

    def tables(self, databases: int = 2, new_buckets: Collection[int] = (0, 1)) -> str:
        """A gateway's configuration with the first `databases` databases. New buckets go to those in `new_buckets`."""
        first = f'[postgresql]\nreplication = "waived"\nwatchdog = true\nconnections = 12\nprimary_wait = "{PRIMARY_WAIT}s"\n'
        text = ""
        for number, connection in enumerate(self.connections[:databases]):
            text += "[[additional_databases]]\n" if number else first
            text += f'connection = "{connection}"\nnew_buckets = {str(number in new_buckets).lower()}\n'
        return text + zone_tables(self.clusters)

    def another_gateway(self, name: str, databases: int = 2, new_buckets: Collection[int] = (0, 1), **options: Any) -> Gateway:
        """`options` go to `Gateway`."""
        gateway = Gateway.configured(self, name, self.tables(databases, new_buckets), **options)
        # An orderly shutdown would wait for a database that is down.
        self.addCleanup(gateway.kill)
        return gateway

    def serve(self, databases: int = 2, new_buckets: Collection[int] = (0, 1), **variables: str) -> Gateway:
        """Starts `gateway`, or restarts it at the same address. The store may not accept writes yet."""
        if hasattr(self, "gateway"):
            self.gateway.stop()
        options = {"port": self.port, "CAIRN_METRICS_LISTEN": self.metrics} | variables
        self.gateway = self.another_gateway("gateway", databases, new_buckets, **options)
        self.s3 = client(self.gateway.endpoint)
        return self.gateway

    def wait_until_healthy(self) -> None:
        self.gateway.succeeds("zone wait --timeout 120s")

    def text(self, command: str) -> str:
        """Both output streams of an admin command, whatever its exit status."""
        result = self.gateway.run(command)
        return result.stdout + result.stderr

    def call(self, method: str, target: str, body: Any = None) -> tuple[int, Any]:
        """The status and the body of a response of the admin API."""
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(120)
            connection.sock.connect(str(self.directory / "gateway/admin.sock"))
            connection.request(method, f"/v1/{target}", None if body is None else json.dumps(body))
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def tenant(self, name: str) -> tuple[str, str]:
        """Creates a tenant, and returns an access key for all its buckets."""
        self.gateway.succeeds(f"tenant create {name}")
        key = self.gateway.admin(f"key create --whole-tenant --tenant {name}")
        return key["accessKeyId"], key["secretAccessKey"]

    def sql(self, database: int, statements: str) -> str:
        return self.databases[database].sql(CATALOG, statements)

    def records_in_second(self, bucket: str = "") -> int:
        """How many bucket records of database 1 contain this name."""
        return int(self.sql(1, f"SELECT count(*) FROM cairn.buckets WHERE position('{bucket}'::bytea IN value) > 0"))

    def create_bucket(self, stem: str, database: int, s3: Any = None, **arguments: Any) -> str:
        """Creates a bucket in this database, and returns its name, which starts with `stem`. Both databases must be up.

        A hash of the name selects the database, so this tries several names, and deletes the buckets in the other database.
        """
        s3 = s3 or self.s3
        for number in range(40):
            name = f"{stem}-{number:02}"
            before = self.records_in_second(name)
            s3.create_bucket(Bucket=name, **arguments)
            if self.records_in_second(name) - before == database:
                return name
            s3.delete_bucket(Bucket=name)
        raise AssertionError(f"database {database} gets no new buckets")

    def filled_bucket(self, stem: str, database: int, s3: Any = None) -> str:
        """Like `create_bucket`. The bucket gets the objects that `is_intact` reads."""
        bucket = self.create_bucket(stem, database, s3)
        fill(s3 or self.s3, bucket)
        return bucket

    def jobs(self, name: str) -> list[Any]:
        """The instances of a job, in the order of the databases."""
        return [job for job in self.gateway.admin("job list")["items"] if job["name"] == name]

    def trash(self, name: str) -> list[Any]:
        """The entries of the trash that have this name."""
        return [item for item in self.gateway.admin("trash list")["items"] if item["name"] == name]

    def nameless(self, name: str) -> Any:
        """Waits until the trash lists a bucket that has lost this name, and returns its entry."""
        (item,) = eventually(f"{name} is nameless", lambda: [item for item in self.trash(name) if item.get("nameless")], 60)
        return item

    def catalog(self, database: int) -> Any:
        status = self.gateway.admin("catalog status")
        return [status, *status["further"]][database]

    def page(self, path: str) -> str:
        """A page of the metrics endpoint."""
        return http_get(f"http://{self.metrics}{path}")

    def wait_for_database(self, database: int) -> None:
        def has_primary() -> bool:
            first = self.gateway.try_admin("catalog status")
            ports = [status.get("primary", {}).get("port") for status in [first, *first.get("further", [])]]
            return self.databases[database].port in ports

        eventually(f"database {database} has a primary", has_primary)

    @contextmanager
    def outage(self, database: int, fault: str = "stop") -> Iterator[None]:
        """Injects one of `FAULTS`. Afterwards it waits until the gateway uses the database again."""
        getattr(self.databases[database], fault)()
        try:
            yield
        finally:
            self.databases[database].heal()
        self.wait_for_database(database)

    def dump(self, database: int) -> Path:
        return self.databases[database].dump(CATALOG)

    def replace(self, database: int, dump: Path) -> None:
        """The first step of a restore, which leaves the gateway stopped."""
        self.gateway.stop()
        self.databases[database].load(CATALOG, dump)

    def restore(self, database: int, dump: Path, **options: Any) -> None:
        """The steps of docs/operations/clustered-backup.md up to the review. `options` go to `serve`."""
        self.replace(database, dump)
        self.serve(**options)
        self.gateway.succeeds(f"catalog restored --database {database}")

    def review(self, database: int) -> None:
        """Runs the command that `catalog status` prints."""
        pattern = rf"catalog reviewed \d+( --timeline \d+)? --database {database}"
        command = eventually("the status asks for a review", lambda: re.search(pattern, self.text("catalog status")), 60)
        self.gateway.succeeds(command[0])


def objects_of(bucket: str) -> dict[str, bytes]:
    """One object is stored in the catalog, and one in the zones."""
    return {"inline": bucket.encode(), "chunked": body(bucket)}


def fill(s3: Any, bucket: str) -> None:
    """Retries, because the zones reject writes for a moment after a start or a restore."""
    for key, data in objects_of(bucket).items():
        request = {"Bucket": bucket, "Key": key, "Body": data}
        eventually(f"{bucket} accepts a write", lambda request=request: status_of(s3.put_object, **request) == 200)


def is_intact(s3: Any, bucket: str, filled_as: str | None = None) -> bool:
    """Whether the bucket has the objects of `fill`. `filled_as` is its name at that time."""
    objects = objects_of(filled_as or bucket)
    return all(s3.get_object(Bucket=bucket, Key=key)["Body"].read() == data for key, data in objects.items())


def read_status(s3: Any, bucket: str) -> int:
    """The status of a read in a bucket that `fill` has written to."""
    return status_of(s3.head_object, Bucket=bucket, Key="inline")
