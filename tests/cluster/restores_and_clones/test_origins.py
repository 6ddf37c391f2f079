"""Copies of a catalog that the seals do not reveal, and gateways that only look like those of a copy (P5, P8, S8)."""

import re
import time

from harness import BUCKET, ZONES, Cluster, Gateway, Machine, Master, Postgres, VolumeServer, eventually

# A gateway observes the clusters for 30 s, and then deletes what is due within 5 s.
UNTIL_DELETION = 40


def awaits_review(gateway: Gateway) -> bool:
    return gateway.admin("catalog status")["mayLack"]


class Origins(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.postgres = Postgres(self, "postgres")
        self.catalog = self.postgres.create("cairn")

    def start_store(self) -> Gateway:
        self.clusters = [Cluster(self, zone) for zone in ZONES]
        store = self.serve("live", self.catalog)
        store.wait_for("serving")
        store.s3.create_bucket(Bucket=BUCKET)
        return store

    def serve(self, name: str, database: str) -> Gateway:
        return Gateway.on(self, name, database, self.clusters)

    def put_back(self, template: str) -> None:
        """Replaces the catalog in its place, as a snapshot of its disk would."""
        self.postgres.execute("DROP DATABASE cairn WITH (FORCE)")
        self.postgres.create("cairn", template=template)

    def test_a_copy_of_the_final_state_deletes_nothing_without_the_option(self) -> None:
        store = self.start_store()
        store.put("object")
        eventually("the third copy is made", lambda: store.run("zone wait").returncode == 0)
        store.stop()
        copy = self.serve("copy", Postgres(self, "scratch", self.postgres).connection("cairn"))
        copy.s3.delete_object(Bucket=BUCKET, Key="object")
        time.sleep(UNTIL_DELETION + 5)
        self.assertEqual((copy.phases(), awaits_review(copy)), (["serving"] * 3, True))
        copy.stop()
        self.serve("live", self.catalog).assert_intact("object")

    def test_restarts_and_gateways_with_other_names_need_no_review(self) -> None:
        store = self.start_store()
        other_name = self.catalog.replace("127.0.0.1", "localhost")
        self.serve("other", other_name).stop()
        store.kill()
        other = self.serve("other", other_name)
        self.assertFalse(awaits_review(other))
        other.stop()

        # A dump that replaces the database on its own server keeps every name, and has the latest seals.
        self.output('pg_dump --format=custom --file=catalog.dump "$CATALOG"', CATALOG=self.catalog)
        self.output('pg_restore --clean --exit-on-error --dbname="$CATALOG" catalog.dump', CATALOG=self.catalog)
        restored = self.serve("live", self.catalog)
        command = re.search("cairn admin (catalog reviewed.*)", restored.run("catalog status").stdout)
        self.assertFalse(restored.admin(command[1])["mayLack"])
        restored.stop()
        self.assertFalse(awaits_review(self.serve("live", self.catalog)))

    def test_two_restores_of_one_backup_issue_different_version_ids(self) -> None:
        store = self.start_store()
        store.s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        store.stop()
        self.postgres.create("snapshot", template="cairn")
        ids = []
        for _ in range(2):
            self.put_back("snapshot")
            store = self.serve("live", self.catalog)
            ids += [store.s3.put_object(Bucket=BUCKET, Key="key", Body=b"small")["VersionId"] for _ in range(30)]
            store.stop()
        self.assertEqual(len(set(ids)), len(ids))

    def test_a_snapshot_from_before_the_first_volume_is_refused_under_the_same_names(self) -> None:
        self.clusters = [Master(self, zone) for zone in ZONES]
        tables = "".join(f'[[zones]]\nname = "{one.name}"\nmasters = ["{one.address}"]\n' for one in self.clusters)

        def serve() -> Gateway:
            catalog = f'[postgresql]\nconnection = "{self.catalog}"\nreplication = "waived"\n'
            return Gateway.configured(self, "live", catalog + tables)

        serve().stop()
        self.postgres.create("early", template="cairn")
        for master in self.clusters:
            VolumeServer(master, f"{master.name}-volumes")
        store = serve()
        store.wait_for("serving")
        store.s3.create_bucket(Bucket=BUCKET)
        store.put("object")
        eventually("the third copy is made", lambda: store.run("zone wait").returncode == 0)
        store.stop()
        self.postgres.create("late", template="cairn")

        self.put_back("early")
        snapshot = serve()
        snapshot.wait_for("unproven")
        status = snapshot.admin("catalog status")
        self.assertTrue(status["mayLack"] and status["zonesDiffer"], status)

        # An administrator can still make the snapshot the store, and go back until the review.
        self.assertTrue(snapshot.admin("catalog restored")["mayLack"])
        snapshot.wait_for("serving")
        snapshot.s3.create_bucket(Bucket=BUCKET)
        snapshot.put("new")
        snapshot.stop()
        self.put_back("late")
        store = serve()
        store.wait_for("unproven")
        self.assertTrue(store.has("object"))
