"""Restores a store's catalog with the real Barman while its bucket fails, and asks for the review (ADR 81)."""

import re
import signal
import subprocess
from typing import Any

from archives import BARMAN, SCRIPTS, Bucket, Server, hook_directory
from harness import BUCKET, KEY, SECRET, ZONES, Cluster, Gateway, Machine, eventually, http_get, stop


class Review(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.clusters = [Cluster(self, zone) for zone in ZONES]
        self.bucket = Bucket(self)
        self.hook = hook_directory(self)
        self.metrics = self.free_address()
        self.output(f"printf {KEY} > accessKeyID; printf {SECRET} > secretAccessKey; touch password")

    def start(self, name: str, restore: str = "", **settings: str) -> None:
        archive = f"barman-cloud-wal-archive --gzip {self.bucket.options} {name} %p"
        self.server = Server(self, name, restore, archive_command=archive, **settings)
        database = self.server.connection("postgres")
        self.gateway = Gateway.on(self, "gateway", database, self.clusters, CAIRN_METRICS_LISTEN=self.metrics)

    def restore(self, name: str) -> None:
        self.gateway.stop()
        self.server.wait_for_archiver()
        stop(self.server.process, signal.SIGQUIT)
        # CloudNativePG's command exits with 1 after any error.
        command = f"AWS_MAX_ATTEMPTS=1 barman-cloud-wal-restore {self.bucket.options} old %f %p || exit 1"
        base = f"barman-cloud-restore {self.bucket.options} old latest {name}"
        self.start(name, base, restore_command=command, **{"cairn.restore": f"{name} from old"})
        self.output("cairn admin --data gateway catalog restored")

    def start_reporter(self, **variables: str) -> subprocess.Popen[bytes]:
        options = f"--endpoint={self.bucket.endpoint} --credentials=. --password-file=password --interval=2 --volume-mib=1000"
        options += f" --restored-from=s3://backups/cairn/old --lookup-hook={self.hook} s3://backups/cairn/{self.server.name}"
        variables |= {"PGHOST": "127.0.0.1", "PGPORT": str(self.server.port), "PGUSER": "postgres"}
        return self.spawn("reporter", [BARMAN / "python", SCRIPTS / "report_backup.py", *options.split()], variables)

    def status(self) -> Any:
        return self.gateway.admin("catalog status")

    def wait_for(self, words: str) -> None:
        eventually(f"the status says '{words}'", lambda: words in self.gateway.run("catalog status").stdout)

    def review(self, options: str = "", refusal: str = "") -> None:
        command = re.search("cairn admin (catalog reviewed.*)", self.gateway.run("catalog status").stdout)[1]
        result = self.gateway.run(f"{command} {options}")
        self.assertIn(refusal, result.stderr)
        self.assertEqual([result.returncode != 0, self.status()["mayLack"]], [bool(refusal)] * 2, result.stderr)

    def keys(self) -> list[str]:
        return [entry["Key"] for entry in self.gateway.s3.list_objects_v2(Bucket=BUCKET)["Contents"]]

    def test_a_restore_is_complete_or_its_review_is_refused(self) -> None:
        self.start("old", **{"cairn.archive_timeout": "1s"})
        self.gateway.run("zone wait")
        self.gateway.s3.create_bucket(Bucket=BUCKET)
        self.gateway.s3.put_object(Bucket=BUCKET, Key="early", Body=b"early")
        self.output(
            f"barman-cloud-backup --immediate-checkpoint -h 127.0.0.1 -p {self.server.port} -U postgres {self.bucket.options} old"
        )
        unavailable = self.server.segment()
        self.gateway.s3.put_object(Bucket=BUCKET, Key="late", Body=b"late")
        last = self.server.segment()
        eventually("the gateway completes the segment", lambda: self.server.segment() > last)
        idle = "SELECT changed < now() - interval '12 s' FROM wal_switch"
        eventually("the idle store changes nothing", lambda: self.server.query(idle) == "t")
        self.server.wait_for_archiver()

        self.bucket.fails = lambda target: unavailable in target and "old" in target
        self.restore("short")
        self.assertEqual(self.keys(), ["early"])
        self.review(refusal="has not compared it with the archive")
        self.bucket.fails = lambda target: "old" in target
        reporter = self.start_reporter(AWS_RETRY_MODE="standard")
        self.wait_for("the archive cannot be read")
        self.review(refusal="may be incomplete")
        self.bucket.fails = lambda _: False
        self.wait_for("the restore is incomplete")
        self.review(refusal="s3://backups/cairn/old has WAL up to")
        self.assertIn("another generation", self.gateway.run("catalog reviewed 99 --accept-incomplete-restore").stderr)
        self.review(refusal="is incomplete")
        self.review("--accept-incomplete-restore")

        self.wait_for("WAL lookups are slow, which prolongs a failover: the environment has AWS_RETRY_MODE")
        stop(reporter, signal.SIGTERM)
        self.check_risks()

        self.restore("whole")
        self.assertEqual(self.keys(), ["early", "late"])
        self.start_reporter()
        self.wait_for("The restore is complete")
        self.review()
        # The administrator deletes the old backups. A later review must not need them.
        self.bucket.fails = lambda target: "old" in target
        eventually("the restore is closed", lambda: not self.server.query("SELECT state FROM pending_restore()"))
        self.server.query("SELECT has_forgotten(0)")
        self.review()
        eventually("the lookups are fast", lambda: "risks" not in self.status()["backup"])

    def check_risks(self) -> None:
        self.server.query("SELECT report_backup_risks(now() + interval '5 h', risks) FROM backup_report")
        self.assertIn("volume in about 5 hours", self.gateway.run("status").stdout)
        self.assertIn("WAL lookups are slow", self.shell("cairn doctor --config gateway.toml").stdout)
        metrics = http_get(f"http://{self.metrics}/metrics")
        self.assertRegex(metrics, r"\ncairn_catalog_wal_remaining_seconds 1[78]\d{3}\n")
        self.assertIn("\ncairn_catalog_backup_risks 1\n", metrics)
        self.server.query("UPDATE backup_report SET risks_reported = now() - interval '1 h'")
        self.assertFalse({"risks", "walFullInSeconds"} & set(self.status()["backup"]), "an old report is no evidence")
