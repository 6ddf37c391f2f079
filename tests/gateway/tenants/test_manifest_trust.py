"""A start with `--manifest` undoes no decision (K6), and manifests trust only the records that Cairn wrote."""

from gateway.changes.receivers import Changing
from gateway.tenants import test_manifests
from gateway.tenants.test_manifests import APPLY, FIXED, bucket, secret
from gateway.tenants.test_settings import CONSOLE, Side
from harness import Gateway, eventually

START = "cairn serve --data new --manifest bucket.yaml"


class Trust(Changing):
    save = test_manifests.Manifests.save
    key = test_manifests.Manifests.key
    writes = test_manifests.Manifests.writes
    assert_stops_writing = test_manifests.Manifests.assert_stops_writing
    issued = test_manifests.Manifests.issued
    restart = test_manifests.Manifests.restart

    def names(self, command: str) -> list[str]:
        return sorted(item["name"] for item in self.gateway.admin(command)["items"])

    def status(self) -> str:
        return self.shell("cairn status --data new").stdout

    def test_a_start_revives_no_tenant_bucket_or_key(self) -> None:
        keyless = bucket("empty")
        keyless["metadata"]["annotations"] = {"apps.cozystack.io/default-key": "skip"}
        resources = [bucket(), bucket("trashed"), bucket("site", "shop"), keyless]
        self.save(*resources)
        self.use(Gateway(self, "new", START))
        self.s3.put_object(Bucket="trashed", Key="a", Body=b"a")
        self.s3.delete_bucket(Bucket="empty")
        self.admin("bucket delete trashed")
        self.admin(f"key delete {self.key()[0]}")
        self.admin("tenant terminate shop --grace 0s --apply")
        eventually("the tenant is deleted", lambda: self.names("tenant list") == ["default"])
        self.output("rm -r new/credentials")
        keys = self.issued()
        self.save(*resources, bucket("later", "shop"), bucket("added"))
        self.restart()
        assert self.names("tenant list") == ["default"] and self.names("bucket list") == ["added", "photos"]
        assert self.issued() == sorted([*keys, self.key("default/added-credentials")[0]])
        status = self.status()
        for finding in ["default/photos was not", "default/empty was not", "shop/later was not", "is in the trash"]:
            assert finding in status, status
        assert "bucket.yaml --apply" in status and "--apply --tenant" not in status
        assert "a bucket of this name is in the trash" in self.admin("apply -f bucket.yaml")
        self.admin("trash restore trashed")
        self.refused(APPLY, "tenant create shop --reuse-name")
        self.admin("tenant create shop --reuse-name")
        self.admin(APPLY)
        assert self.names("bucket list --tenant shop") == ["later", "site"] and self.writes(self.key())

    def test_a_blank_or_a_placeholder_stops_the_start(self) -> None:
        for resources, cause in [
            ([bucket(users={"guest": {"readonly": None}})], "users.guest.readonly: has no value"),
            ([bucket(locking=None)], "spec.locking: has no value"),
            ([bucket(), secret(("app", "$PHOTOS_SECRET"))], "accessSecretKey: has a variable"),
        ]:
            self.save(*resources)
            refused = Gateway(self, "new", START, wait=False)
            assert not refused.wait_until_started() and cause in refused.output(), refused.output()

    def test_neither_a_description_nor_a_shared_file_proves_a_key(self) -> None:
        self.embedded()
        self.save(bucket(users={"app": {}, "off": {}}))
        self.admin(APPLY)
        app, off = self.key("default/photos-app-credentials"), self.key("default/photos-off-credentials")
        self.admin(f"key disable {off[0]}")
        assert "is reserved" in self.gateway.run("key create --bucket photos --description 'Manifest (photos)'").stderr

        def forge(access: str, user: str, fixed: bool) -> dict[str, str]:
            managed_by = {"kind": "manifest", "bucket": "photos", "user": user, "fixed": fixed}
            grants = [{"scope": "bucket", "bucket": "photos", "access": access}]
            return self.gateway.post("/v1/keys", {"grants": grants, "managedBy": managed_by})

        forge("read", "app", fixed=True)
        adopted = forge("write", "intruder", fixed=False)
        readers = bucket(users={"app": {"readonly": True}, "off": {"readonly": True}})
        self.save(readers, secret((adopted["accessKeyId"], adopted["secretAccessKey"])))
        self.admin(APPLY)
        self.admin(f"key enable {off[0]}")
        for key in [app, off]:
            self.assert_stops_writing(key)
        assert "intruder" not in self.admin("export")

        files = self.directory / "shared/default/other-credentials"
        files.mkdir(parents=True)
        (files / "accessKeyID").write_text(FIXED[0])
        (files / "accessSecretKey").write_text(FIXED[1])
        self.save(bucket("other"))
        for file_mode, directory_mode, is_used in [(0o666, 0o700, False), (0o600, 0o777, False), (0o600, 0o700, True)]:
            for path in files.iterdir():
                path.chmod(file_mode)
            for path in [files, files.parent]:
                path.chmod(directory_mode)
            result = self.gateway.run(f"{APPLY} --credentials-dir shared")
            assert ("was not used" not in result.stdout) == is_used == self.writes(FIXED, "other"), result

    def test_a_key_that_outlives_its_replacement_is_named(self) -> None:
        self.use(Gateway(self, "new", "cairn serve --data new", **CONSOLE))
        self.save(bucket(), secret())
        self.admin(APPLY)
        Side(self.gateway).api("POST", "/v1/keys/app/expiry", {"seconds": 86400})
        self.save(bucket(), secret(("next", "the-next-secret")))
        assert "the previous key app works until it expires" in self.admin(APPLY)
        assert self.writes(FIXED) and self.gateway.run("apply -f bucket.yaml --strict").returncode == 3

    def test_a_second_key_of_a_user_is_named(self) -> None:
        """Simultaneous runs with separate directories issue such a key."""
        self.use(Gateway(self, "new", "cairn serve --data new", **CONSOLE))
        self.save(bucket())
        self.admin(APPLY)
        grants = [{"scope": "bucket", "bucket": "photos", "access": "write"}]
        credentials = {"accessKeyId": FIXED[0], "secretAccessKey": FIXED[1]}
        manager = {"kind": "manifest", "bucket": "photos", "fixed": False}
        second = {"managedBy": manager, "grants": grants, "credentials": credentials}
        Side(self.gateway).api("POST", "/v1/declared-keys", second)
        result = self.gateway.run("apply -f bucket.yaml --strict")
        assert result.returncode == 3 and "several keys" in result.stdout and self.writes(FIXED), result
