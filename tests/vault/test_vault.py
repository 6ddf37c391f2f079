"""An embedded store whose master keys a real Vault wraps (K1, C5)."""

import shutil
from pathlib import Path

from servers import eventually, stop
from vault_server import StartingGateway, WithVault, assert_fails, files_with, put_encrypted, stored_as, write_secret


class Embedded(WithVault):
    def test_a_new_store_rotates_and_outlasts_an_outage_with_no_key_on_disk(self) -> None:
        self.assertIn("Created wrapped", self.vault.master_key("add wrapped"))
        gateway = self.serve(self.wrapped)
        put_encrypted(gateway, "old")
        self.assertIn("cairn master-key add", gateway.run("master-key rotate").stderr)
        self.assertIn("Vault unwraps the keys", self.shell(f"cairn doctor --data store {self.wrapped}").stdout)
        self.vault.master_key("add wrapped")
        keys = self.vault.keys_of("wrapped")
        gateway.stop()

        gateway = self.serve(self.wrapped)
        self.vault.kill()
        gateway.admin("master-key rotate")
        self.assertEqual(stored_as(gateway), [("current", "wrapped", 0), ("retired", "wrapped", 0)])
        put_encrypted(gateway, "new")
        self.assertTrue(gateway.has("old") and gateway.has("new"))
        assert_fails(self, f"cairn doctor --data store {self.wrapped}", "cannot reach Vault", "Running gateways keep serving")
        self.output("cairn backup --data store create backup; cairn admin --data store master-key export exported")
        gateway.stop()

        write_secret(self, "gateway-token", "expired")
        starting = StartingGateway(self, f"--data store {self.wrapped}")
        starting.wait_for(f"cannot reach Vault at {self.vault.address}")
        self.assertTrue(starting.get("/readyz").startswith("503 not ready: the gateway is waiting for Vault"))
        self.assertEqual(starting.get("/healthz"), "200 alive\n")
        self.assertIn("\ncairn_vault_waiting 1\n", starting.get("/metrics"))
        assert_fails(self, "cairn admin --data store zone status", "waiting for Vault")
        self.vault.start()
        starting.wait_for("Vault is sealed")
        self.vault.unseal()
        starting.wait_for("permission denied")
        self.vault.issue_token("gateway")
        starting.wait_for("200 ready")
        eventually("the gauge is 0", lambda: "\ncairn_vault_waiting 0\n" in starting.get("/metrics"))
        stop(starting.process)
        self.assertIn("waiting for Vault", (Path.home() / f"{self._testMethodName}-starting.log").read_text())

        assert_fails(self, "cairn backup --data restored restore backup --master-key-file exported", "no Vault is configured")
        self.output(f"cairn backup --data restored restore backup --master-key-file exported {self.vault.options()}")
        self.assertEqual(len(self.copies("restored")), 3)
        gateway = self.serve(f"--master-key-file exported {self.vault.options()}", "restored")
        self.assertTrue(gateway.has("old") and gateway.has("new"))
        self.assertEqual(files_with(self, keys), [])

    def test_a_store_moves_to_vault_and_back_and_survives_mistakes(self) -> None:
        gateway = self.serve()
        put_encrypted(gateway, "old")
        gateway.admin("master-key export plain")
        gateway.stop()
        self.vault.master_key("wrap plain wrapped")
        keys = self.vault.keys_of("wrapped")
        self.assertEqual(files_with(self, keys), ["key-share-1"] * 3 + ["plain"])
        self.output("rm plain; cp store/gland/key-share-1 share")

        gateway = self.serve(self.wrapped)
        eventually("the shares are gone", lambda: stored_as(gateway) == [("current", "wrapped", 0)])
        gateway.stop()
        # A crash during the removal leaves a single share.
        self.output("mv share store/gland/key-share-1")

        self.vault.master_key("add other")
        for options in ["", "--master-key-file master-key", f"--master-key-file other {self.vault.options()}"]:
            assert_fails(self, f"cairn serve --data store {options}", "which Vault wraps", "key-share-wrapped")
        # The file and one zone are lost.
        (self.directory / "wrapped").unlink()
        shutil.rmtree(self.directory / "store/geneva")
        shutil.copy(self.copies()[0], self.directory / "wrapped")
        gateway = self.serve(self.wrapped)
        self.assertTrue(gateway.has("old"))
        eventually("each zone has a copy", lambda: len(self.copies()) == 3 and stored_as(gateway)[0][2] == 0)
        gateway.stop()
        self.assertEqual(files_with(self, keys), [])

        self.vault.master_key("unwrap wrapped plain")
        self.vault.kill()
        gateway = self.serve("--master-key-file plain")
        eventually("shares replace the copies", lambda: stored_as(gateway) == [("current", "plain", 3)] and not self.copies())
        gateway.stop()
        self.assertTrue(self.serve().has("old"))

    def test_mistakes_are_explained_and_change_no_file(self) -> None:
        self.vault.master_key("wrap master-key wrapped")
        before, admin = (self.directory / "wrapped").read_text(), self.vault.options("admin")
        self.vault.call("transit/keys/other")
        short = self.vault.call("transit/encrypt/cairn", plaintext="AAAA")["data"]["ciphertext"]
        write_secret(self, "short", short)
        write_secret(self, "truncated", before + before[:40])
        write_secret(self, "damaged", before + before[1:])
        write_secret(self, "mistyped", f"{self.master_key.read_text()}\n{'0' * 63}\n")
        for command, cause in [
            ("serve --master-key-file wrapped", "no Vault is configured"),
            (f"serve {self.vault.options()}", "--master-key-file"),
            (f"serve {self.wrapped} --vault-transit-key other", "message authentication failed"),
            (f"serve --master-key-file wrapped {admin} --vault-transit-key missing", "encryption key not found"),
            (f"serve --master-key-file truncated {admin}", "line 2 of truncated"),
            (f"serve --master-key-file damaged {admin}", "line 2 of damaged is not a key"),
            (f"serve --master-key-file short {admin}", "wraps 3 bytes"),
            (f"master-key wrap master-key wrapped {admin}", "Name a new file"),
            (f"master-key wrap mistyped new {admin}", "line 2 of mistyped is not a key"),
            (f"master-key wrap master-key new {self.vault.options()}", "permission denied"),
            (f"master-key wrap master-key new {admin.replace('--vault-ca ca.pem', '')}", "vault.ca"),
            (f"master-key unwrap master-key new {admin}", "has no wrapped key"),
            (f"master-key add wrapped {admin} --vault-transit-key other", "message authentication failed"),
            ("master-key add new", "no Vault is configured"),
        ]:
            with self.subTest(command):
                assert_fails(self, f"cairn {command}", cause)
        # The disk has room for only a part of the line.
        limited = f"trap '' XFSZ; prlimit --fsize={len(before) + 9}"
        assert_fails(self, f"{limited} cairn master-key add wrapped {admin}", "cannot append")
        self.assertEqual((self.directory / "wrapped").read_text(), before)
        self.assertFalse((self.directory / "new").exists())

        # The key stays the same under a new version of the transit key, and a file without a final newline gets one.
        self.vault.call("transit/keys/cairn/rotate")
        self.vault.master_key("wrap wrapped new")
        self.vault.call("transit/keys/cairn/config", min_decryption_version=2)
        write_secret(self, "new", (self.directory / "new").read_text().strip())
        self.vault.master_key("add new")
        keys = self.vault.keys_of("new")
        self.assertEqual((len(keys), keys[0].hex()), (2, self.master_key.read_text()))
