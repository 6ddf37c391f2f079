"""The fixtures with which the Python suites start servers and wait.

xtask passes the programs in these variables. A suite needs only those of the servers that it starts.

| Variable | Value |
|---|---|
| CAIRN_TEST_BINARY | The `cairn` program. The default is the debug build. |
| CAIRN_TEST_POSTGRES_PROGRAMS | The directory of `postgres`, `initdb` and `psql` |
| CAIRN_TEST_WEED | The `weed` program |
| CAIRN_TEST_ETCD | The `etcd` program |
| CAIRN_TEST_PATRONI | The `patroni` program |
| CAIRN_TEST_MINIO | The `minio` program |
| CAIRN_TEST_NGINX | The `nginx` program |
| CAIRN_TEST_CLOUDNATIVEPG | The directory of CloudNativePG's CRDs |
| CAIRN_TEST_DIRECTORY | The suite's directory, which keeps the servers' logs after the run |
"""

from .clients import CREDENTIALS, KEY, SECRET, client, error_of, http_get, status_of
from .failover import FailingOver
from .gateway import BUCKET, Gateway, body
from .minio import Minio
from .postgres import Postgres
from .sandbox import Machine, Sandbox, stop
from .seaweedfs import ZONES, Cluster, Master, VolumeServer, Weed, zone_tables
from .settings import BINARY, LONG, SEED, SUITE_DIRECTORY
from .source import OtherCairn, SeaweedS3, Source
from .waiting import CommandError, eventually, throughout
from .web import nginx, serve_http
from .with_gateway import GatewayTest

__all__ = [
    "BINARY",
    "BUCKET",
    "CREDENTIALS",
    "KEY",
    "LONG",
    "SECRET",
    "SEED",
    "SUITE_DIRECTORY",
    "ZONES",
    "Cluster",
    "CommandError",
    "FailingOver",
    "Gateway",
    "GatewayTest",
    "Machine",
    "Master",
    "Minio",
    "OtherCairn",
    "Postgres",
    "Sandbox",
    "SeaweedS3",
    "Source",
    "VolumeServer",
    "Weed",
    "body",
    "client",
    "error_of",
    "eventually",
    "http_get",
    "nginx",
    "serve_http",
    "status_of",
    "stop",
    "throughout",
    "zone_tables",
]
