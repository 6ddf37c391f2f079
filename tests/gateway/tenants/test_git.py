"""Git picks up none of the secrets that a gateway writes inside a project, and still sees the project's own files."""

import json

from harness import ZONES, Gateway, Machine, eventually

GENERATED_KEY = {"CAIRN_ROOT_ACCESS_KEY_ID": None, "CAIRN_ROOT_SECRET_ACCESS_KEY": None}


class Git(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.project = self.directory / "project"
        self.output("git init --quiet project; touch project/notes")

    def serve(self, data: str, options: str = "") -> Gateway:
        return Gateway(self, "store", f"cairn serve --data {data} --buckets photos {options}", **GENERATED_KEY)

    def untracked(self) -> set[str]:
        return set(self.output("git -C project ls-files --others --exclude-standard").split())

    def test_a_data_directory_is_ignored_also_if_an_earlier_release_has_created_it(self) -> None:
        self.serve("project/cairn-data").stop()
        self.assertEqual(self.untracked(), {"notes"})
        (self.project / "cairn-data/.gitignore").unlink()
        self.assertIn("cairn-data/root-credentials", self.untracked())
        self.serve("project/cairn-data")
        self.assertEqual(self.untracked(), {"notes"})

    def test_a_project_that_is_the_data_directory_keeps_its_rules_and_its_files(self) -> None:
        (self.project / ".gitignore").write_text("*.log")
        (self.project / "old.log").touch()
        self.serve("project").stop()
        rules = (self.project / ".gitignore").read_text()
        self.serve("project").stop()
        self.assertEqual((self.project / ".gitignore").read_text(), rules)
        self.assertEqual(self.untracked(), {".gitignore", "notes"})

    def test_a_data_directory_with_the_files_of_a_project_hides_none_of_them(self) -> None:
        self.output("mkdir project/app; touch project/app/main.py")
        self.serve("project/app")
        self.assertEqual(self.untracked(), {"notes", "app/.gitignore", "app/main.py"})

    def test_zones_and_keys_outside_the_data_directory_are_ignored(self) -> None:
        zones = " ".join(f"--zone {zone}=project/{zone}" for zone in ZONES)
        gateway = self.serve("store", zones)
        bucket = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": {"name": "videos"}}
        (self.directory / "bucket.json").write_text(json.dumps(bucket))
        gateway.succeeds("apply -f bucket.json --credentials-dir project --apply")
        self.assertTrue((self.project / "default/videos-credentials/accessSecretKey").exists())
        eventually("git sees only the project's file", lambda: self.untracked() == {"notes"})
        gateway.stop()

        self.output("rm -r project/gland/*")
        self.serve("store", zones).wait_for("voting")
