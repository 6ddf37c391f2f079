"""The fixtures of the Python suites that start their own servers.

xtask passes the programs in these variables. A suite needs only those of the servers that it starts.

| Variable | Value |
|---|---|
| CAIRN_TEST_BINARY | The `cairn` program |
| CAIRN_TEST_POSTGRES_PROGRAMS | The directory of `postgres`, `initdb` and `psql` |
| CAIRN_TEST_WEED | The `weed` program |
| CAIRN_TEST_MINIO | The `minio` program |
| CAIRN_TEST_DIRECTORY | The suite's directory, which keeps the servers' logs after the run |
"""

from .clients import CREDENTIALS, KEY, SECRET, client, error_of, http_get
from .gateway import BUCKET, Gateway, body
from .minio import Minio
from .postgres import Postgres
from .sandbox import Machine, Sandbox, stop
from .seaweedfs import ZONES, Cluster, Master, VolumeServer, Weed, zone_tables
from .settings import BINARY, LONG, SEED, SUITE_DIRECTORY
from .source import Source
from .waiting import eventually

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
    "Gateway",
    "Machine",
    "Master",
    "Minio",
    "Postgres",
    "Sandbox",
    "Source",
    "VolumeServer",
    "Weed",
    "body",
    "client",
    "error_of",
    "eventually",
    "http_get",
    "stop",
    "zone_tables",
]
