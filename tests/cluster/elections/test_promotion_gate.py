"""`cairn promotion-gate` beside real Patroni members. test_lagging_standby.py has the elections that could lose writes."""

import json
import shlex
import signal
from typing import Any

from harness import Machine, eventually
from members import PROGRAMS, SECRET, Member, PatroniCluster


class PromotionGate(Machine):
    cluster: PatroniCluster

    def view(self, member: Member) -> dict[str, Any]:
        return self.cluster.etcd.json(f"cairn-gate/{member.name}")

    def fail_over_with(self, command: str) -> tuple[Member, Member]:
        """Loses the primary. The first hook that succeeds then runs a shell command. Returns its member and the other one."""
        self.cluster = PatroniCluster(self, start=False)
        once = self.directory.resolve() / "approved-once"
        for member in self.cluster.members:
            script = f"{shlex.join(member.hook())} && if mkdir {shlex.quote(str(once))}; then touch stopped; {command}; fi"
            member.config["postgresql"]["pre_promote"] = shlex.join(["sh", "-c", script])
        self.cluster.start()
        geneva, *standbys = self.cluster.members
        geneva.sql("CREATE TABLE committed ()")
        geneva.lose()
        geneva.expire()
        (first,) = eventually("a standby is approved", lambda: [one for one in standbys if (one.home / "stopped").exists()])
        (second,) = set(standbys) - {first}
        return first, second

    def test_a_hung_primary_is_replaced_and_rewound_with_tls_and_passwords_everywhere(self) -> None:
        cluster = self.cluster = PatroniCluster(self, tls=True, password=True, start=False)
        ca, certificate, key = cluster.etcd.tls_files
        for member, mode in zip(cluster.members, ["verify-full", "verify-ca", "require"], strict=True):
            server = member.config["postgresql"]
            # The proxy declines TLS.
            server["connect_address"] = server["listen"]
            server["parameters"] |= {"ssl": "on", "ssl_ca_file": ca, "ssl_cert_file": certificate, "ssl_key_file": key}
            server["pg_hba"] = [f"hostssl {name} all all scram-sha-256 clientcert=verify-ca" for name in ["all", "replication"]]
            # On TCP, Patroni calls its own server localhost, which the certificate does not name.
            server |= {"use_unix_socket": True, "use_unix_socket_repl": True}
            server["pg_hba"] += ["local all all trust", "local replication all trust"]
            server["parameters"]["unix_socket_directories"] = str(member.home)
            for role in server["authentication"].values():
                role |= {"sslmode": mode, "sslcert": certificate, "sslkey": key}
                role |= {"sslrootcert": ca} if "verify" in mode else {}
        cluster.start()
        geneva, gland, _ = cluster.members
        refused = gland.gate("approve")
        assert (refused.returncode, "geneva holds the leader lock" in refused.stderr) == (1, True), refused.stderr

        geneva.freeze()
        geneva.expire()
        primary = cluster.wait_for_primary()
        assert self.cluster.approved() == (primary.name, 2)
        geneva.restart()
        assert cluster.wait_until_healthy() is primary
        assert "pg_rewind exit code=0" in geneva.log()

    def test_the_store_waits_for_a_server_that_dies_after_its_approval(self) -> None:
        first, second = self.fail_over_with("sleep 600")
        first.lose()
        first.expire()
        self.cluster.members[0].start()

        def waits_with_two_reports() -> bool:
            view = self.view(second)
            return view.get("waits_for") == [first.name] and len(view["reports"]) == 2 and first.name in view["silent"]

        self.cluster.hurry(f"the store waits for {first.name}", waits_with_two_reports)
        assert self.cluster.approved() == (first.name, 2)
        assert not second.is_primary()

        first.start()
        primary = self.cluster.wait_until_healthy()
        assert self.cluster.approved() == (primary.name, 2)
        assert primary.sql("SELECT count(*) FROM committed") == "0"

    def test_an_unused_approval_is_withdrawn_after_a_restart(self) -> None:
        first, second = self.fail_over_with("while [ -e stopped ]; do sleep 0.1; done; false")
        started = first.sql("SELECT pg_postmaster_start_time()")
        # The server could otherwise win a later election, and renew its approval.
        first.config["tags"]["nofailover"] = True
        first.reload()
        (first.home / "stopped").unlink()
        self.cluster.hurry(f"{second.name} is the primary", lambda: self.cluster.primary() is second)
        assert self.cluster.approved() == (second.name, 2)
        assert first.sql("SELECT pg_postmaster_start_time()") != started
        assert second.sql("SELECT count(*) FROM committed") == "0"

    def test_only_the_approved_primary_is_a_source_of_rewinds_and_copies(self) -> None:
        cluster = self.cluster = PatroniCluster(self)
        geneva, gland, lucerne = cluster.members

        def rewind(source: Member, option: str = "--source-server") -> str:
            """Returns the refusal, or what the program has printed."""
            dsn = f"dbname=postgres user=rewinder host=127.0.0.1 port={source.proxy.port}"
            result = lucerne.gate("run", "/bin/echo", "-D", "data", option, dsn)
            # Patroni could delete the data if a refused rewind failed.
            assert result.returncode == (1 if option == "--dbname" and not result.stdout else 0), result
            assert bool(result.stdout) != ("the promotion gate refuses" in result.stderr), result
            return result.stdout or result.stderr

        eventually("the wrapper runs the program", lambda: rewind(geneva).startswith("-D data --source-server"))
        eventually("the wrapper refuses", lambda: "is not the approved server geneva" in rewind(gland))

        # Patroni does not reread its file by itself.
        geneva.sql("GRANT pg_monitor TO replicator")
        lucerne.config["postgresql"]["authentication"]["superuser"]["password"] = f"not-{SECRET}"
        lucerne.write_config()
        eventually("the replication role replaces the superuser", lambda: rewind(geneva).startswith("-D data"))

        record = cluster.record()
        cluster.etcd.put("cairn-approval", json.dumps(record | {"system": record["system"] + 1}))
        eventually("the record permits nothing", lambda: "another system identifier" in rewind(geneva))
        cluster.wait_for_problem(gland, "another system identifier")
        assert lucerne.gate("disable").returncode == 0
        eventually("no rewind is permitted", lambda: "there is no record" in rewind(geneva))
        eventually("the primary can be copied", lambda: rewind(geneva, "--dbname").startswith("-D data"))
        assert "as a primary with the leader lock" in rewind(gland, "--dbname")

        cluster.etcd.process.send_signal(signal.SIGSTOP)
        self.addCleanup(cluster.etcd.process.send_signal, signal.SIGCONT)
        assert "timed out" in rewind(geneva, "--dbname")
        assert "--source-server" in lucerne.gate("run", str(PROGRAMS / "pg_rewind"), "--help").stdout
