"""Reports to the catalog up to which time its Barman Cloud repository can restore it.

The upload time of a WAL segment does not say how old its content is. So each round commits a transaction, and records the time
and the WAL position as a mark. A mark is restorable when the repository has a base backup and all WAL from there to the mark.
If a mark is archived and still not restorable, only a new base backup helps, so the reporter requests one from CloudNativePG.
It also reports whether a restore is complete, and the risks that the backup causes.

The variables PG* name the primary. The variables AWS_*, and the files in the arguments, give access to the repository.
"""

import argparse
import json
import logging
import math
import os
import signal
import ssl
import sys
import time
from collections import deque
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import backup_risks
import verify_restore
from log_queue import LogQueue
from repository import Mark, Point, Repository, parse_position

INTERVAL_SECONDS = 30
# A week of marks.
MARKS_MAX = 7 * 86400 // INTERVAL_SECONDS
# After a start, the first mark needs about this many rounds to reach the repository.
WARM_UP_ROUNDS = 4
# The lookups and the plugin are checked once in this many rounds.
CHECK_ROUNDS = 10
RETRY_SECONDS_MIN = 120
RETRY_SECONDS_MAX = 6 * 3600
UNFINISHED = {"", "pending", "started", "running", "finalizing"}
SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


def call_api(body: Any = None, resource: str = "backups") -> Any:
    """Gets resources of CloudNativePG in the pod's namespace, or creates one."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(SERVICE_ACCOUNT / "ca.crt")
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    path = f"/apis/postgresql.cnpg.io/v1/namespaces/{(SERVICE_ACCOUNT / 'namespace').read_text()}/{resource}"
    headers = {"Authorization": f"Bearer {(SERVICE_ACCOUNT / 'token').read_text()}", "Content-Type": "application/json"}
    # Unlike urllib, this ignores the proxy that the bucket may need.
    with closing(HTTPSConnection(host, port, timeout=30, context=tls)) as connection:
        connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300:
        raise OSError(f"the API server responded with {response.status}: {text}")
    return json.loads(text)


class Repair:
    """Requests base backups, one at a time and with backoff, until the archived WAL is restorable."""

    def __init__(self, spec: dict[str, Any], api: Callable[..., Any] = call_api) -> None:
        self.spec, self.api = spec, api
        self.delay, self.not_before = RETRY_SECONDS_MIN, -math.inf

    def check(self, archived: Mark, point: Point, now: float) -> None:
        if point.time and point.time >= archived.time:
            self.delay = RETRY_SECONDS_MIN
            return
        if now < self.not_before:
            return
        cluster = self.spec["cluster"]["name"]
        backups = (backup for backup in self.api()["items"] if backup["spec"]["cluster"]["name"] == cluster)
        if any(backup.get("status", {}).get("phase", "") in UNFINISHED for backup in backups):
            return
        metadata = {"generateName": f"{cluster}-"}
        created = self.api({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Backup", "metadata": metadata, "spec": self.spec})
        logging.warning("the archived WAL cannot be restored; requested the base backup %s", created["metadata"]["name"])
        self.delay, self.not_before = min(2 * self.delay, RETRY_SECONDS_MAX), now + self.delay


def commit_mark(cursor: Any) -> Mark:
    # A recovery to a time fails unless it finds a later commit. Assigning a transaction ID makes this statement write one.
    cursor.execute("SELECT now(), pg_current_xact_id()")
    started = cursor.fetchone()[0]
    cursor.execute(
        "SELECT system_identifier::text, pg_walfile_name(position), position::text"
        " FROM pg_control_system(), pg_current_wal_insert_lsn() AS position"
    )
    system, segment, position = cursor.fetchone()
    return Mark(started, system, segment, parse_position(position))


class Catalog:
    """The functions in the catalog's schema."""

    def __init__(self, cursor: Any, schema: str) -> None:
        self.cursor = cursor
        cursor.execute("SELECT set_config('search_path', quote_ident(%s), false)", [schema])
        cursor.execute("SELECT to_regproc('pending_restore') IS NOT NULL, pg_size_bytes(current_setting('wal_segment_size'))")
        # A catalog of release 0.5.0 has only report_backup, until a newer gateway starts.
        self.is_current, self.segment_bytes = cursor.fetchone()

    def call(self, function: str, *arguments: object) -> Any:
        self.cursor.execute(f"SELECT * FROM {function}({', '.join(['%s'] * len(arguments))})", arguments)
        return self.cursor.fetchall()


class Reporter:
    def __init__(self, arguments: argparse.Namespace) -> None:
        self.arguments = arguments
        self.marks: deque[Mark] = deque(maxlen=MARKS_MAX)
        self.repair = Repair(arguments.base_backup) if arguments.base_backup else None
        self.volume = backup_risks.Volume(arguments.volume_mib << 20, holds_data=not arguments.wal_volume)
        self.risks: dict[str, str | None] = {}
        self.rounds = 0

    def round(self) -> None:
        # Imported here, so that the tests of `Repair` need no database driver.
        import boto3
        import psycopg2
        from botocore.config import Config

        arguments = self.arguments
        # Kubernetes updates the files when their Secrets change.
        key = {
            "aws_access_key_id": (arguments.credentials / "accessKeyID").read_text(),
            "aws_secret_access_key": (arguments.credentials / "secretAccessKey").read_text(),
        }
        config = Config(connect_timeout=10, read_timeout=30, retries={"max_attempts": 1})
        s3 = boto3.client("s3", endpoint_url=arguments.endpoint, config=config, **key)
        timeouts = {"connect_timeout": 10, "keepalives_idle": 10, "keepalives_interval": 5, "tcp_user_timeout": 30_000}
        with closing(s3), closing(psycopg2.connect(password=arguments.password_file.read_text(), **timeouts)) as connection:
            connection.autocommit = True
            catalog = Catalog(connection.cursor(), arguments.schema)
            self.marks.append(commit_mark(catalog.cursor))
            repository = Repository(s3, arguments.repository)
            # The first two reports must not depend on a working bucket.
            if catalog.is_current:
                self.report_risks(catalog)
            if arguments.restored_from and (not catalog.is_current or catalog.call("pending_restore")):
                verdict = verify_restore.verdict(Repository(s3, arguments.restored_from), repository, catalog.segment_bytes)
                logging.info("the restore is %s: %s", verdict.state.replace("unknown", "unverified"), verdict.detail)
                if catalog.is_current:
                    catalog.call("report_restore", verdict.state, verdict.detail)
            self.report_point(catalog, repository)
        if self.rounds % CHECK_ROUNDS == 0 or self.risks.get("plugin"):
            self.check_plugin()
        if self.rounds % CHECK_ROUNDS == 0 and arguments.lookup_hook:
            self.risks["slow_lookups"] = backup_risks.slow_lookups(arguments.lookup_hook, repository.url, arguments.endpoint, key)
        self.rounds += 1

    def check_plugin(self) -> None:
        spec = self.arguments.base_backup
        if not spec or spec["method"] != "plugin":
            return
        try:
            status = call_api(resource=f"clusters/{spec['cluster']['name']}").get("status", {})
        except OSError as error:
            self.risks["plugin"] = f"The version of the Barman Cloud plugin is unknown: {error}."
            return
        versions = {plugin["name"]: plugin["version"] for plugin in status.get("pluginStatus", [])}
        self.risks["plugin"] = backup_risks.plugin(versions.get(spec["pluginConfiguration"]["name"], ""), self.arguments.image)

    def report_risks(self, catalog: Catalog) -> None:
        full_at = None
        if self.volume.size:
            usage = backup_risks.read_usage(catalog.cursor, catalog.segment_bytes)
            full_at = self.volume.full_at(usage)
            is_unknown = usage.is_failing and not self.volume.unarchived
            self.risks["wal_volume"] = backup_risks.UNKNOWN_BACKLOG if is_unknown else None
        catalog.call("report_backup_risks", full_at, json.dumps(self.risks))

    def report_point(self, catalog: Catalog, repository: Repository) -> None:
        # In this order, a segment that arrives between the two listings does not look like a gap.
        archived = repository.archived_mark(self.marks)
        point = repository.last_point(self.marks[-1].system, self.marks)
        if catalog.is_current and not point.is_marked:
            catalog.call("request_wal_switch")
        if point.time and not point.is_marked and len(self.marks) <= WARM_UP_ROUNDS:
            state = "waiting for the first mark to be archived"
        else:
            catalog.call("report_backup", point.time)
            state = f"restorable to {point.time.isoformat()}" if point.time else "nothing can be restored"
        logging.info("%s; %s", state, point.limit)
        if self.repair and archived:
            try:
                self.repair.check(archived, point, time.monotonic())
            except OSError as error:
                logging.error("cannot request a base backup: %s", error)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repository", help="s3://BUCKET/PATH/CLUSTER")
    parser.add_argument("--endpoint")
    parser.add_argument("--credentials", type=Path, required=True, help="a directory with accessKeyID and secretAccessKey")
    parser.add_argument("--password-file", type=Path, required=True)
    parser.add_argument("--schema", default="cairn")
    parser.add_argument("--base-backup", type=json.loads, help="the spec of the Backup to create after a gap, as JSON")
    parser.add_argument("--restored-from", help="the repository that this Cluster has restored")
    parser.add_argument("--volume-mib", type=int, default=0, help="the size of the volume that holds the WAL")
    parser.add_argument("--wal-volume", action="store_true", help="that volume holds no tables")
    parser.add_argument("--lookup-hook", type=Path, help="a directory with sitecustomize.py and standby.signal")
    parser.add_argument("--image", default="", help="the image in which the reporter runs")
    parser.add_argument("--interval", type=float, default=INTERVAL_SECONDS, help="the seconds between rounds")
    arguments = parser.parse_args()
    logging.basicConfig(stream=LogQueue(2), level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    # The first process of a container ignores a signal that has no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    reporter = Reporter(arguments)
    while True:
        try:
            reporter.round()
        except Exception as error:
            # The last report then ages, which raises the alert.
            logging.error("cannot report the last restorable point: %s: %s", type(error).__name__, error)
        time.sleep(arguments.interval)


if __name__ == "__main__":
    main()
