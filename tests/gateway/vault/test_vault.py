"""An embedded store whose master keys a real Vault wraps (K1, C5)."""

import re
import shutil
import urllib.request

from gateway.vault.vault_server import (
    StartingGateway,
    WithVault,
    assert_fails,
    files_with,
    put_encrypted,
    stored_as,
    write_secret,
)
from harness import eventually


class Embedded(WithVault):
    def test_a_new_store_rotates_and_outlasts_an_outage_with_no_key_on_disk(self) -> None:
        self.assertIn("Created wrapped", self.vault.master_key("add wrapped"))
        gateway = self.serve(self.wrapped)
        put_encrypted(gateway, "old")
        self.assertIn("cairn master-key-file add", gateway.run("master-key rotate").stderr)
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
        self.assertEqual(self.shell("cairn backup --data store create backup").returncode, 3, "the key is not saved")
        self.assertIn("WARNING: it is unknown whether", self.output("cairn admin --data store master-key export exported"))
        self.assertEqual(gateway.admin("master-key status")["vault"]["state"], "unavailable")
        gateway.stop()

        write_secret(self, "gateway-token", "expired")
        starting = StartingGateway(self, f"--data store {self.wrapped}")
        starting.wait_for_readiness(f"cannot reach Vault at {self.vault.address}")
        self.assertTrue(starting.get("/readyz").startswith("503 not ready: the gateway is waiting for Vault"))
        self.assertEqual(starting.get("/healthz"), "200 alive\n")
        self.assertIn("\ncairn_vault_waiting 1\n", starting.get("/metrics"))
        assert_fails(self, "cairn admin --data store zone status", "waiting for Vault")
        self.vault.start()
        starting.wait_for_readiness("Vault is sealed")
        self.vault.unseal()
        starting.wait_for_readiness("permission denied")
        self.vault.issue_token("gateway")
        starting.wait_for_readiness("200 ready")
        eventually("the gauge is 0", lambda: "\ncairn_vault_waiting 0\n" in starting.get("/metrics"))
        starting.stop()
        self.assertIn("waiting for Vault", starting.output())

        assert_fails(self, "cairn backup --data restored restore backup --master-key-file exported", "no Vault is configured")
        self.output(f"cairn backup --data restored restore backup --master-key-file exported {self.vault.options()}")
        self.assertEqual(len(self.copies("restored")), 3)
        gateway = self.serve(f"--master-key-file exported {self.vault.options()}", "restored")
        self.assertTrue(gateway.has("old") and gateway.has("new"))
        self.assertEqual(files_with(self, keys, gateway), [])

    def test_the_running_gateway_wraps_its_key_again_after_vault_has_lost_the_transit_key(self) -> None:
        self.vault.master_key("add wrapped")
        keys, port = self.vault.keys_of("wrapped"), self.free_port()
        gateway = self.serve(f"{self.wrapped} --metrics-listen 127.0.0.1:{port}")
        put_encrypted(gateway, "old")
        admin, other_server = "cairn admin --data store master-key", self.vault.options("admin")

        def failing() -> list[str]:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as response:
                return re.findall(r'cairn_vault_unwrap_failing\{cause="(\w+)"\} 1', response.read().decode())

        assert_fails(self, f"{admin} rewrap new {other_server}", "still unwraps the keys")
        self.vault.call("transit/keys/cairn/rotate")
        self.vault.call("transit/keys/cairn/config", min_decryption_version=2)
        assert_fails(self, f"{admin} export exported", "can no longer unwrap", "do not stop it")
        self.vault.call("transit/keys/cairn/config", min_decryption_version=1)
        self.output(f"{admin} export earlier")
        self.assertEqual(failing(), [])

        self.vault.delete_key()
        eventually("the periodic check fails", lambda: failing() == ["rejected"])
        assert_fails(self, "cairn doctor --data store", "may hold the last copy", "master-key rewrap")
        self.vault.kill()
        assert_fails(self, f"{admin} export exported", "encryption key not found")
        self.assertEqual(failing(), ["rejected"])
        self.vault.start()
        self.vault.unseal()
        # Another key of the same name does not help.
        self.vault.call("transit/keys/cairn")
        for command in ["export exported", "confirm-backup", "rotate"]:
            assert_fails(self, f"{admin} {command}", "message authentication failed")
        assert_fails(self, f"{admin} rewrap new", "permission denied", "--vault-token-file")
        assert_fails(self, f"{admin} rewrap new --vault-token-file admin-token --vault-transit-key ../x", "invalid transit key")
        assert_fails(self, f"{admin} rewrap wrapped --vault-token-file admin-token", "Name a new file")
        self.assertFalse((self.directory / "exported").exists() or (self.directory / "new").exists())

        self.output(f"{admin} rewrap new --vault-token-file admin-token; {admin} rewrap elsewhere {other_server}")
        self.assertEqual([self.vault.keys_of(file) for file in ["new", "elsewhere"]], [keys, keys])
        self.output("cairn backup --data store create backup")
        self.output(f"cairn backup verify backup --master-key-file new {self.vault.options()}")
        gateway.stop()
        gateway = self.serve(f"--master-key-file new {self.vault.options()}")
        self.assertTrue(gateway.has("old"))
        self.output(f"{admin} export exported")
        new = (self.directory / "new").read_text()
        eventually("all zones have the ciphertext", lambda: [copy.read_text() in new for copy in self.copies()] == [True] * 3)
        self.assertEqual(files_with(self, keys, gateway), [])
        self.assertEqual(files_with(self, [(self.directory / "admin-token").read_bytes()]), ["admin-token"])

    def test_shares_stay_while_vault_cannot_unwrap_their_key(self) -> None:
        gateway = self.serve()
        put_encrypted(gateway, "old")
        gateway.admin("master-key export plain")
        gateway.stop()
        self.vault.master_key("wrap plain wrapped")
        self.output("mv store/gland away; touch store/gland")
        gateway = self.serve(self.wrapped)
        self.vault.delete_key()
        assert_fails(self, "cairn admin --data store master-key export exported", "can no longer unwrap")
        self.output("rm store/gland; mv away store/gland")
        eventually("the job has seen all three shares", lambda: stored_as(gateway) == [("current", "wrapped", 3)])
        gateway.admin("data-audit start --settle 3s")
        gateway.stop()
        self.assertTrue(self.serve().has("old"))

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
            (f"master-key-file wrap master-key wrapped {admin}", "Name a new file"),
            (f"master-key-file wrap mistyped new {admin}", "line 2 of mistyped is not a key"),
            (f"master-key-file wrap master-key new {self.vault.options()}", "permission denied"),
            (f"master-key-file wrap master-key new {admin.replace('--vault-ca ca.pem', '')}", "vault.ca"),
            (f"master-key-file unwrap master-key new {admin}", "has no wrapped key"),
            (f"master-key-file add wrapped {admin} --vault-transit-key other", "message authentication failed"),
            ("master-key-file add new", "no Vault is configured"),
        ]:
            with self.subTest(command):
                assert_fails(self, f"cairn {command}", cause)
        # The disk has room for only a part of the line.
        limited = f"trap '' XFSZ; prlimit --fsize={len(before) + 9}"
        assert_fails(self, f"{limited} cairn master-key-file add wrapped {admin}", "cannot append")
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
