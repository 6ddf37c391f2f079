"""PostgreSQL servers that archive and recover, and a bucket that can fail."""

import os
import ssl
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from harness import CREDENTIALS, Gateway, Postgres, Sandbox, eventually, serve_http

REPOSITORY = Path(__file__).resolve().parents[3]
SCRIPTS = REPOSITORY / "charts/cairn/files"
BARMAN = Path(os.environ["CAIRN_TEST_BARMAN"])


class Server(Postgres):
    """A new server, or one that recovers the base backup which the script `restore` copies to its directory."""

    def __init__(self, machine: Sandbox, name: str, restore: str = "", segment_mib: int = 16, **settings: str) -> None:
        self.restore = restore
        self.segment_mib = segment_mib
        super().__init__(machine, name, archive_mode="on", hot_standby="off", shared_buffers="16MB", **settings)

    def initdb(self) -> None:
        if self.restore:
            owner = self.directory.stat().st_uid
            self.machine.output(f"{self.restore}; cd {self.name}; touch recovery.signal; chown -R {owner} .; chmod 700 .")
        else:
            self.fill("initdb", "--auth=trust", "--username=postgres", "--encoding=UTF8", f"--wal-segsize={self.segment_mib}")

    copy_template = initdb

    def query(self, text: str) -> str:
        variables = {"SERVER": self.connection("postgres"), "TEXT": text, "PGOPTIONS": "--search_path=cairn,public"}
        return self.machine.output('psql -qAt "$SERVER" -c "$TEXT"', **variables).strip()

    def segment(self) -> str:
        return self.query("SELECT pg_walfile_name(pg_current_wal_insert_lsn())")

    def wait_for_archiver(self) -> None:
        eventually("the WAL is archived", lambda: not any(self.directory.glob("pg_wal/archive_status/*.ready")))


class Bucket:
    """The bucket `backups` of an embedded store. It responds with 503 to the requests whose target `fails` selects."""

    def __init__(self, machine: Sandbox) -> None:
        self.machine = machine
        self.fails: Callable[[str], bool] = lambda _: False
        self.store = Gateway(machine, "backups", "cairn serve --data backups")
        self.store.s3.create_bucket(Bucket="backups")
        self.endpoint = f"http://127.0.0.1:{self.listen()}"
        self.options = f"--endpoint-url {self.endpoint} --cloud-provider aws-s3 s3://backups/cairn"
        path = f"{machine.environment['PATH']}:{BARMAN}"
        machine.environment |= CREDENTIALS | {"AWS_EC2_METADATA_DISABLED": "true", "PATH": path, "PYTHONDONTWRITEBYTECODE": "1"}

    def listen(self, tls: ssl.SSLContext | None = None) -> int:
        bucket = self

        class Proxy(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def forward(self) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                if bucket.fails(self.path):
                    self.send_error(503)
                    return
                with closing(HTTPConnection("127.0.0.1", bucket.store.port, timeout=60)) as store:
                    store.request(self.command, self.path, body, dict(self.headers))
                    response = store.getresponse()
                    content = response.read()
                self.send_response_only(response.status)
                headers = {name.lower(): value for name, value in response.getheaders()}
                for name, value in ({"content-length": str(len(content))} | headers).items():
                    if name != "transfer-encoding":
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(content)

            do_GET = do_HEAD = do_PUT = do_POST = forward

        return serve_http(self.machine, Proxy, tls)


def hook_directory(machine: Sandbox) -> Path:
    """A standby's data directory, from which Python also loads the chart's WAL lookup."""
    directory = machine.directory / "hook"
    directory.mkdir()
    (directory / "standby.signal").touch()
    (directory / "sitecustomize.py").symlink_to(SCRIPTS / "wal_lookup.py")
    return directory
