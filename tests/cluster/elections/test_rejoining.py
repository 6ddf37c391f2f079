"""A former primary returns beside real Patroni members. It keeps its data after a refused rewind, and rejoins unaided."""

import json

import pytest
from harness import Machine, eventually
from members import SECRET, Member, PatroniCluster

REFUSAL = "the promotion gate refuses"
REMOVAL = "remove_data_directory_on_rewind_failure"


class Rejoining(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.cluster = PatroniCluster(self)
        self.geneva = self.cluster.members[0]
        self.geneva.sql("CREATE TABLE committed AS SELECT 1")

    def fail_over(self) -> Member:
        """Returns the new primary. The recovery of geneva will write WAL that this primary lacks."""
        self.geneva.lose()
        self.geneva.expire()
        return self.cluster.wait_until_healthy(*self.cluster.members[1:])

    def edit_rewind_wrapper(self, old: str, new: str) -> None:
        wrapper = self.geneva.home / "pg_rewind"
        wrapper.write_text(wrapper.read_text().replace(old, new))

    def test_no_setting_makes_a_refused_rewind_delete_the_data(self) -> None:
        cluster, geneva = self.cluster, self.geneva
        self.fail_over()
        # The leader is now a primary that the record does not permit.
        record = cluster.record()
        cluster.etcd.put("cairn-approval", json.dumps(record | {"system": record["system"] + 1}))
        geneva.config["postgresql"][REMOVAL] = True
        (geneva.data / "original").touch()
        geneva.start()

        def after_refusal() -> str:
            return geneva.log().partition(REFUSAL)[2]

        cluster.hurry("Patroni has gone on", lambda: any(text in after_refusal() for text in ["as a secondary", "Removing data"]))
        assert (geneva.data / "original").exists() and "Removing data" not in geneva.log()
        eventually(
            "the setting is reported", lambda: REMOVAL in (cluster.etcd.json("cairn-gate/geneva").get("unsafe_setting") or "")
        )

        shared = cluster.etcd.json("config")
        unsafe = {"remove_data_directory_on_diverged_timelines": True, "create_replica_methods": ["own"]}
        cluster.etcd.put("config", json.dumps(shared | {"postgresql": shared["postgresql"] | unsafe}))
        eventually("etcd has only the safe settings", lambda: cluster.etcd.json("config") == shared)

    @pytest.mark.extended
    def test_a_rewind_waits_until_the_primary_responds_to_the_gate(self) -> None:
        geneva, primary = self.geneva, self.fail_over()
        # Only the wrapper's queries fail, until the replication role may replace the superuser.
        config = json.loads(geneva.config_file.read_text())
        config["postgresql"]["authentication"]["superuser"]["password"] = f"not-{SECRET}"
        (geneva.home / "wrapper.yml").write_text(json.dumps(config))
        self.edit_rewind_wrapper("patroni.yml", "wrapper.yml")
        geneva.start()
        self.cluster.hurry("two queries have failed", lambda: primary.log().count("password authentication failed") >= 2)
        primary.sql("GRANT pg_monitor TO replicator")
        assert self.cluster.wait_until_healthy() is primary
        assert REFUSAL not in geneva.log()
        eventually("the marker is gone", lambda: not list(geneva.home.glob("data.*")))

    @pytest.mark.extended
    def test_an_interrupted_rewind_ends_in_a_new_copy_even_without_the_third_server(self) -> None:
        geneva, primary = self.geneva, self.fail_over()
        (third,) = set(self.cluster.members) - {geneva, primary}
        third.lose()
        third.expire()
        # SIGXFSZ ends pg_rewind while it overwrites a WAL segment.
        self.edit_rewind_wrapper("exec ", "ulimit -c 0; ulimit -f 2048; exec ")
        geneva.start()
        (old,) = self.cluster.hurry("the database is moved aside", lambda: list(geneva.home.glob("data.old-*-rewind")))
        assert "pg_rewind exit code=-25" in geneva.log()
        assert self.cluster.wait_until_healthy(geneva, primary) is primary
        primary.sql("INSERT INTO committed VALUES (2)")
        eventually("geneva has both rows", lambda: geneva.try_sql("SELECT count(*) FROM committed") == "2")
        assert list(geneva.home.glob("data.*")) == [old] and (old / "global/pg_control").exists()
