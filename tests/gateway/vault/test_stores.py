"""Wrapped master keys in a clustered store, and through an upgrade, a migration and a choice of history (K1, C5, U1)."""

from pathlib import Path

from gateway.vault.vault_server import StartingGateway, WithVault, files_with, put_encrypted, stored_as
from harness import ZONES, Cluster, Gateway, Postgres, eventually, zone_tables

FORMAT_2 = Path(__file__).parents[2] / "fixtures/format-2/embedded.tar.xz"


class Clustered(WithVault):
    def test_gateways_move_to_vault_rotate_and_move_back(self) -> None:
        clusters, database = [Cluster(self, zone) for zone in ZONES], Postgres(self, "postgres").create("cairn")
        catalog = f'[postgresql]\nconnection = "{database}"\nreplication = "waived"\n'
        (self.directory / "cairn.toml").write_text(catalog + zone_tables(clusters))

        def serve(name: str, options: str) -> Gateway:
            gateway = self.serve(f"--config cairn.toml {options}", name)
            gateway.wait_for("serving")
            return gateway

        first = serve("first", "--master-key-file master-key")
        put_encrypted(first, "old")
        self.vault.master_key("wrap master-key wrapped")
        self.master_key.unlink()
        self.vault.master_key("add wrapped")
        keys = self.vault.keys_of("wrapped")
        second = serve("second", self.wrapped)
        self.assertTrue(first.has("old") and second.has("old"))
        first.stop()

        self.vault.kill()
        second.admin("master-key rotate")
        self.assertEqual(stored_as(second), [("current", "wrapped", None), ("retired", "wrapped", None)])
        put_encrypted(second, "new")
        starting = StartingGateway(self, f"--data first --config cairn.toml {self.wrapped}")
        starting.wait_for_readiness("cannot reach Vault")
        self.assertTrue(second.has("old") and second.has("new"))
        self.vault.start()
        self.vault.unseal()
        starting.wait_for_readiness("200 ready")
        # A gateway writes its queued lines before its banner.
        self.assertTrue(starting.wait_until_started())
        self.assertEqual(files_with(self, keys, second), [])

        self.vault.delete_key()
        eventually("the periodic check fails", lambda: second.admin("master-key status")["vault"]["state"] == "rejected")
        self.vault.call("transit/keys/cairn")
        second.admin("master-key rewrap new --vault-token-file admin-token")
        self.assertEqual(self.vault.keys_of("new"), keys)

        self.vault.master_key("unwrap new plain")
        self.vault.kill()
        third = serve("third", "--master-key-file plain")
        self.assertTrue(third.has("old") and third.has("new"))


class Embedded(WithVault):
    def test_a_store_of_an_old_format_moves_to_vault(self) -> None:
        self.output(f"tar --extract --no-same-owner --file {FORMAT_2} data")
        gateway = self.serve(name="data")
        gateway.admin("master-key export plain")
        gateway.stop()
        self.vault.master_key("wrap plain wrapped")
        self.vault.master_key("add wrapped")

        gateway = self.serve(self.wrapped, "data")
        eventually("the shares are gone", lambda: not any(shares for _, _, shares in stored_as(gateway)))
        self.assertEqual(gateway.run("master-key rotate").returncode, 0)

    def test_a_rotation_moves_a_store_to_vault_without_an_export(self) -> None:
        gateway = self.serve()
        put_encrypted(gateway, "old")
        gateway.stop()
        self.vault.master_key("add wrapped")
        gateway = self.serve(self.wrapped)
        self.output("mv store/gland away; touch store/gland")
        eventually("the zone is offline", lambda: gateway.phases()[1] != "voting")
        self.assertNotEqual(gateway.run("master-key rotate").returncode, 0)
        self.assertEqual([state for state, _, _ in stored_as(gateway)], ["current", "spare"])
        self.output("rm store/gland; mv away store/gland")
        gateway.wait_for("voting")
        current, retired = (key["id"] for key in gateway.admin("master-key rotate")["masterKeys"])
        self.assertTrue(len(self.copies()) == 3 and all(current in copy.read_text() for copy in self.copies()))
        self.assertEqual(stored_as(gateway), [("current", "wrapped", 0), ("retired", None, 3)])
        self.assertIn("still in use", gateway.run(f"master-key delete {current} --apply").stderr)
        gateway.admin(f"master-key delete {retired} --apply")
        self.assertEqual(files_with(self, self.vault.keys_of("wrapped"), gateway), [])
        gateway.stop()
        self.assertTrue(self.serve(self.wrapped).has("old"))

    def test_a_store_migrates_to_a_wrapped_key_and_is_recovered_from_one_zone(self) -> None:
        source = self.serve(name="source")
        put_encrypted(source, "old")
        self.vault.master_key("add wrapped")
        vault = f'[vault]\naddress = "{self.vault.address}"\nca = "ca.pem"\ntoken_file = "gateway-token"\n'
        (self.directory / "target.toml").write_text(f'data = "store"\nmaster_key_file = "wrapped"\n{vault}')
        self.output("cairn admin --data source migrate start --to target.toml")
        self.output("cairn admin --data source migrate wait; cairn admin --data source migrate finish")
        source.stop()
        self.output("rm -r source")

        gateway = self.serve("--config target.toml")
        eventually("each zone has a copy", lambda: len(self.copies()) == 3)
        self.output("cairn admin --data store zone wait")
        gateway.stop()
        self.output("rm -r store/gland store/lucerne; cairn admin --data store zone choose-history geneva --apply")
        gateway = self.serve("--config target.toml")
        self.assertTrue(gateway.has("old"))
        self.assertEqual(files_with(self, self.vault.keys_of("wrapped"), gateway), [])
