"""No start, script or import brings back a key that was deleted, disabled or replaced (K6, K8)."""

import json
import secrets
import time
from pathlib import Path
from typing import Any

from harness import KEY, SECRET, Gateway, GatewayTest, client, eventually, status_of

type Key = tuple[str, str]

FIRST: Key = (KEY, SECRET)
NO_VARIABLES: dict[str, Any] = {"CAIRN_ROOT_ACCESS_KEY_ID": None, "CAIRN_ROOT_SECRET_ACCESS_KEY": None}
OLDER_STORE = Path(__file__).parents[2] / "fixtures/release-0.7.0/embedded.tar.xz"
OLDER_KEY: Key = ("AKIDCAIRNE2E00000001", "e2e/secret+of=a/throwaway-service0000000")
# R3 allows another gateway this long.
PROPAGATION = 1.1


def new_key(key_id: str | None = None) -> Key:
    return key_id or secrets.token_hex(8).upper(), secrets.token_hex(20)


class KeyTest(GatewayTest):
    def works(self, *keys: Key) -> list[bool]:
        return [status_of(client(self.gateway.endpoint, key=key).list_buckets) == 200 for key in keys]

    def start(self, key: Key | None, **variables: Any) -> str:
        """Starts or restarts the embedded store, and returns what it prints."""
        if hasattr(self, "gateway"):
            self.gateway.stop()
        options = {"key": key} if key else NO_VARIABLES
        self.gateway = Gateway(self, "new", "cairn serve --data new", **options | variables)
        return self.gateway.output()

    def generated(self) -> Key:
        lines = (self.directory / "new/root-credentials").read_text().splitlines()
        key_id, secret = (line.split(" = ")[1] for line in lines if " = " in line)
        return key_id, secret


class RootKeys(KeyTest):
    def test_a_start_keeps_a_root_key_disabled_or_deleted_and_names_the_remedy(self) -> None:
        self.start(None)
        key = self.generated()
        for command, cause in [("disable", f"key enable {key[0]}"), ("delete", "it was deleted")]:
            self.admin(f"key {command} {key[0]}")
            for text in [self.start(None), self.shell("cairn status --data new").stdout]:
                assert cause in text and "key create --root" in text, text
            assert self.works(key) == [False]
        other_secret = new_key(key[0])
        self.start(other_secret)
        made = self.gateway.admin("key create --root")
        assert self.works(key, other_secret, (made["accessKeyId"], made["secretAccessKey"])) == [False, False, True]

    def test_only_a_new_value_replaces_the_root_key(self) -> None:
        self.start(None)
        generated, second = self.generated(), new_key()
        assert f"{generated[0]} was replaced, and is now disabled" in self.start(FIRST)
        assert self.works(generated, FIRST) == [False, True]
        self.start(None)
        assert self.works(generated, FIRST) == [False, True]
        third = new_key(second[0])
        # Each earlier value follows its successor once more, as in a rollback.
        for key, expected in [(second, second), (FIRST, second), (third, third), (second, third)]:
            self.start(key)
            assert self.works(FIRST, second, third) == [expected == each for each in [FIRST, second, third]]

    def test_two_ids_take_turns_with_new_secrets(self) -> None:
        self.start(FIRST)
        second, third = new_key(), new_key(KEY)
        self.start(second)
        self.start(third)
        assert self.works(FIRST, second, third) == [False, False, True]
        self.admin(f"key disable {KEY}")
        fourth = new_key(KEY)
        self.start(fourth)
        assert self.works(third, fourth) == [False, False]

    def test_a_new_secret_names_the_keys_that_the_old_one_has_created(self) -> None:
        self.start(FIRST)
        iam = client(self.gateway.endpoint, service="iam")
        iam.create_user(UserName="intruder")
        created = iam.create_access_key(UserName="intruder")["AccessKey"]["AccessKeyId"]
        output = self.start(new_key(KEY))
        assert "has a new secret" in output and created in output, output

    def test_missing_variables_and_a_lost_file_replace_nothing(self) -> None:
        self.start(FIRST)
        self.start(None)
        lost = self.generated()
        self.gateway.stop()
        self.output("rm new/root-credentials new/root-key-applied")
        self.start(None)
        removed = self.generated()
        assert self.works(FIRST, lost, removed) == [True] * 3
        self.output("rm new/root-credentials")
        self.start(None)
        assert self.works(FIRST, lost, removed, self.generated()) == [True, False, False, True]

    def test_the_first_start_after_an_upgrade_disables_no_key(self) -> None:
        self.output(f"tar -xf {OLDER_STORE} && mv data new")
        for _ in range(2):
            assert f"{OLDER_KEY[0]} was replaced, but still works" in self.start(FIRST)
            assert self.works(OLDER_KEY, FIRST) == [True, True]
        second = new_key()
        self.start(second)
        assert self.works(OLDER_KEY, FIRST, second) == [False, False, True]

    def test_gateways_that_restart_in_turn_agree_on_the_newest_value(self) -> None:
        self.clustered()
        second = new_key()
        third = new_key(second[0])
        for key, expected in [(second, second), (FIRST, second), (third, third), (second, third)]:
            other = self.clustered_gateway("other", key=key)
            assert ("does not work" in other.output()) == (key != expected)
            assert "key delete" not in other.output()
            other.stop()
            time.sleep(PROPAGATION)
            assert self.works(FIRST, second, third) == [expected == each for each in [FIRST, second, third]]
        for key_id in [KEY, third[0]]:
            self.admin(f"key delete {key_id}")
        self.gateway = self.clustered_gateway("other", key=third)
        assert self.gateway.admin("key list")["items"] == []

    def test_the_root_key_comes_from_files(self) -> None:
        self.output(f"echo {KEY} > id; printf '{SECRET}\\r\\n' > secret; echo > blank; printf 'a\\nb\\n' > lines")
        files = {"CAIRN_ROOT_ACCESS_KEY_ID_FILE": "id", "CAIRN_ROOT_SECRET_ACCESS_KEY_FILE": "secret"}
        for change, words in [
            ({"CAIRN_ROOT_SECRET_ACCESS_KEY": SECRET}, "remove one of them"),
            ({"CAIRN_ROOT_SECRET_ACCESS_KEY_FILE": "blank"}, "blank is empty"),
            ({"CAIRN_ROOT_SECRET_ACCESS_KEY_FILE": "lines"}, "only one line"),
            ({"CAIRN_ROOT_ACCESS_KEY_ID_FILE": "absent"}, "CAIRN_ROOT_ACCESS_KEY_ID_FILE: absent"),
            ({"CAIRN_ROOT_ACCESS_KEY_ID_FILE": ""}, "set both"),
        ]:
            refused = Gateway(self, "new", "cairn serve --data new", wait=False, **NO_VARIABLES | files | change)
            assert not refused.wait_until_started() and words in refused.output(), refused.output()
        output = self.start(None, **files)
        assert self.works(FIRST) == [True]
        assert SECRET not in output and "unknown variable" not in output
        assert not (self.directory / "new/root-credentials").exists()


class Imports(KeyTest):
    def setUp(self) -> None:
        super().setUp()
        self.embedded()

    def test_a_script_does_not_import_a_key_again_however_it_was_deleted(self) -> None:
        self.admin("user create ann")
        self.admin("user create bob")
        iam = client(self.url, service="iam", parameter_validation=False)
        for key_id, access, delete in [
            ("by-command", "--whole-tenant", lambda: self.admin("key delete by-command")),
            ("by-iam", "--user ann", lambda: iam.delete_access_key(UserName="ann", AccessKeyId="by-iam")),
            ("with-user", "--user bob", lambda: self.admin("user delete bob --with-keys")),
        ]:
            command = f"key import --access-key-id {key_id} --secret-access-key {SECRET}"
            self.refused(command, "--whole-tenant")
            self.admin(f"{command} {access}")
            delete()
            for option in ["", "--ignore-existing"]:
                self.refused(f"{command} --whole-tenant {option}", "Choose another ID")
            assert self.works((key_id, SECRET)) == [False]

    def test_a_script_issues_no_key_in_place_of_a_deleted_one(self) -> None:
        create = "key create --whole-tenant --description app"
        self.admin(f"key delete {self.gateway.admin(f'{create} --ignore-existing')['accessKeyId']}")
        self.refused(f"{create} --ignore-existing", "once without --ignore-existing")
        made = self.gateway.admin(create)
        assert self.gateway.admin(f"{create} --ignore-existing")["accessKeyId"] == made["accessKeyId"]

    def test_a_manifest_does_not_import_a_key_that_a_script_has_had(self) -> None:
        self.admin(f"key import --whole-tenant --access-key-id app --secret-access-key {SECRET}")
        self.admin("key delete app")
        bucket = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": {"name": "photos"}, "spec": {}}
        data = {"accessKeyID": "app", "accessSecretKey": SECRET}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "photos-credentials"}, "stringData": data}
        self.output(f"umask 077; echo '{json.dumps(bucket)}\n---\n{json.dumps(secret)}' > photos.yaml")
        self.refused("apply -f photos.yaml --apply", "never creates a key again")

    def sync(self, names: list[str], option: str = "--sync", **more: Any) -> dict[str, str]:
        credentials = {name: [{"accessKey": name, "secretKey": SECRET, **more}] for name in names}
        identities = [{"name": name, "actions": ["Read", "List"], "credentials": own} for name, own in credentials.items()]
        (self.directory / "s3.json").write_text(json.dumps({"identities": identities}))
        report = self.gateway.admin(f"import users s3.json --source old {option}")
        return {each["accessKeyId"]: each["outcome"] for each in report["identities"]}

    def test_a_sync_undoes_only_what_a_sync_has_ended(self) -> None:
        names = ["deleted", "disabled", "rotated", "suspended", "untouched"]
        keys = [(name, SECRET) for name in names]
        self.sync(names, "")
        assert self.works(*keys) == [True] * 5
        for command in ["key delete deleted", "key disable disabled", "user disable suspended"]:
            self.admin(command)
        self.admin("key create --replaces rotated --overlap 0")
        eventually("the rotated key has expired", lambda: self.works(keys[2]) == [False])
        for option in ["", "--sync"]:
            outcomes = self.sync(names, option)
            assert [outcomes[name] for name in names[:3]] == ["conflict"] * 3
            assert self.works(*keys) == [False] * 4 + [True]
        self.sync(names, status="Inactive")
        assert self.works(*keys) == [False] * 5
        self.sync(names)
        assert self.works(*keys) == [False] * 4 + [True]
        self.sync(names[:4])
        assert self.sync(names, "")["untouched"] == "conflict"
        self.sync(names)
        assert self.works(*keys) == [False] * 4 + [True]
