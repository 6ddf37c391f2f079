//! `cairn backup` with the real binary.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use cairn_testkit::s3_client::{S3Client, S3Request, path};
use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Outcome, assert_contains, create_bucket};
use crate::encryption::{SECRET, assert_intact, contains, filled};
use crate::operations::Fixture;
use crate::service::{Service, WAIT, cairn, status, succeed};

/// A working directory with the master key file `keys`. The tests put their backup in `backup`.
pub struct Scratch(TempDir);

impl Scratch {
    pub fn of(service: &Service) -> Self {
        let scratch = Self(tempfile::tempdir().unwrap());
        service.text(&format!("master-key export {}", scratch.path("keys").display()));
        scratch
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, data: &Path, line: &str) -> Command {
        let mut command = cairn(self.0.path());
        command.current_dir(&self.0).args(["backup", "--data"]).arg(data).args(line.split(' '));
        command
    }

    #[track_caller]
    pub fn json(&self, data: &Path, line: &str) -> Value {
        let outcome = Outcome::of(self.command(data, line).arg("--json"));
        assert_eq!(outcome.code, 0, "{line}: {outcome:?}");
        serde_json::from_str(&outcome.output).unwrap()
    }

    #[track_caller]
    pub fn assert_fails(&self, data: &Path, line: &str, parts: &[&str]) {
        self.assert_exits(1, data, line, parts);
    }

    #[track_caller]
    pub fn assert_exits(&self, code: i32, data: &Path, line: &str, parts: &[&str]) {
        let outcome = Outcome::of(&mut self.command(data, line));
        assert_eq!(outcome.code, code, "{line}: {outcome:?}");
        assert_contains(&(outcome.output + &outcome.error), parts);
    }

    /// Restores the backup and starts a gateway on it.
    pub fn restore(&self, options: &str) -> Service {
        let directory = tempfile::tempdir().unwrap();
        self.json(&directory.path().join("data"), &format!("{RESTORE}{options}"));
        Service::try_start::<&str>(directory, &[], &[]).unwrap()
    }

    /// The contents of every file of the backup. Asserts that only its owner has access.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        let mut paths = vec![self.path("backup")];
        while let Some(path) = paths.pop() {
            assert_eq!(mode(&path), if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
            match std::fs::read_dir(&path) {
                Ok(entries) => paths.extend(entries.map(|entry| entry.unwrap().path())),
                Err(_) => drop(files.insert(path.clone(), std::fs::read(path).unwrap())),
            }
        }
        files
    }

    /// The files of the backup whose relative path starts with this text.
    pub fn files_named(&self, start: &str) -> Vec<PathBuf> {
        let start = self.path("backup").join(start).display().to_string();
        self.files().into_keys().filter(|path| path.display().to_string().starts_with(&start)).collect()
    }
}

const RESTORE: &str = "restore backup --master-key-file keys";

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

pub async fn put(service: &Service, key: &str, body: Vec<u8>) {
    succeed(&service.root, S3Request::new("PUT", path("bucket", key)).body(body)).await;
}

pub async fn get(client: &S3Client, key: &str) -> Option<Vec<u8>> {
    let response = client.send(&S3Request::new("GET", path("bucket", key))).await.unwrap();
    assert!(matches!(response.status, 200 | 404), "{key}: {}", response.text());
    (response.status == 200).then_some(response.body)
}

#[tokio::test]
async fn a_container_exports_its_key_through_a_pipe_and_restores_only_once() {
    let service = filled().await;
    let scratch = Scratch::of(&service);
    assert_eq!(service.text("master-key export -").trim(), std::fs::read_to_string(scratch.path("keys")).unwrap().trim());
    put(&service, "note", b"first".to_vec()).await;
    scratch.json(&service.data, "create backup");
    let restored = scratch.restore(" --if-empty");
    assert_eq!(get(&restored.root, "note").await.unwrap(), b"first");

    put(&restored, "note", b"second".to_vec()).await;
    let again = "restore missing --master-key-file missing --if-empty";
    assert_eq!(scratch.json(&restored.data, again)["skipped"], true);
    assert_eq!(get(&restored.root, "note").await.unwrap(), b"second");
    scratch.assert_fails(&scratch.path("empty"), again, &["has no complete backup"]);
}

const WRITERS: usize = 3;
const KEYS: usize = 5;

/// What a writer's step leaves in its key `step % KEYS`: nothing, an inline object or a blob.
fn body_of(step: usize) -> Option<Vec<u8>> {
    [None, Some(20), Some(5_000), Some(20_000)][step % 4].map(|count| format!("{step:07},").repeat(count).into_bytes())
}

/// The contents of a writer's keys after this many steps.
fn state_after(steps: usize) -> Vec<Option<Vec<u8>>> {
    (0..KEYS).map(|key| (0..steps).rfind(|step| step % KEYS == key).and_then(body_of)).collect()
}

// S5: each writer's keys are restored as they were at one moment, after the backup began.
#[tokio::test]
async fn a_backup_under_load_restores_every_acknowledged_write() {
    let service = filled().await;
    let key = service.key("--bucket bucket --read-only");
    let versions = Fixture::create(&service.root, "versions").await;
    service.text("master-key rotate");
    let scratch = Scratch::of(&service);
    let time = async |service: &Service| service.metrics().await.1.value("cairn_backup_last_success_timestamp_seconds", &[]);
    assert!(time(&service).await < 1.0);

    let steps = RefCell::new([0; WRITERS]);
    let is_done = Cell::new(false);
    let write = async |writer: usize| {
        while !is_done.get() {
            let step = steps.borrow()[writer];
            let key = format!("load/{writer}/{}", step % KEYS);
            match body_of(step) {
                Some(body) => put(&service, &key, body).await,
                None => drop(succeed(&service.root, S3Request::new("DELETE", path("bucket", &key))).await),
            }
            steps.borrow_mut()[writer] += 1;
        }
    };
    let back_up = async {
        let mut runs = Vec::new();
        for _ in 0..2 {
            let start = *steps.borrow();
            let is_ahead = || steps.borrow().iter().zip(start).all(|(now, start)| *now > start + 2 * KEYS);
            WAIT.until("every key is overwritten", async || is_ahead()).await;
            let acknowledged = *steps.borrow();
            let mut command = scratch.command(&service.data, "create backup --keep 0 --json");
            let outcome = tokio::task::spawn_blocking(move || Outcome::of(&mut command)).await.unwrap();
            assert_eq!(outcome.code, 0, "{outcome:?}");
            runs.push((acknowledged, serde_json::from_str::<Value>(&outcome.output).unwrap()));
        }
        is_done.set(true);
        runs
    };
    let (runs, _) = futures::join!(back_up, futures::future::join_all((0..WRITERS).map(write)));
    let [(_, first), (acknowledged, second)] = &runs[..] else { unreachable!() };
    assert!(first["bytesReused"] == 0 && second["bytesReused"].as_u64() > Some(1_000_000), "{first} {second}");
    assert_eq!(second["contents"]["blobs"], scratch.files_named("blobs").len(), "overwritten blobs are removed");
    assert_eq!(scratch.files_named("catalog").len(), 1);

    // The backup has no plaintext, no secret and no master key. Reading it does not change it.
    let files = scratch.files();
    let keys = std::fs::read_to_string(scratch.path("keys")).unwrap();
    let keys: Vec<&str> = keys.lines().skip(1).map(|line| &line[..64]).collect();
    assert_eq!((keys.len(), mode(&scratch.path("keys"))), (2, 0o600));
    for secret in keys.iter().copied().chain([SECRET, &key.secret_access_key]) {
        assert!(!contains(&scratch.path("backup"), secret) && !service.log().contains(secret), "{secret}");
    }
    for key in keys.iter().map(|key| hex::decode(key).unwrap()) {
        assert!(!files.values().any(|file| file.windows(key.len()).any(|window| window == key)));
    }
    assert_eq!(scratch.json(&service.data, "verify backup --master-key-file keys")["taken"], second["contents"]["taken"]);
    let restored = scratch.restore("");
    assert!(scratch.files() == files);

    assert_intact(&restored).await;
    let [root, key] = [&service.root, &key].map(|old| restored.root.with_key(&old.access_key_id, &old.secret_access_key));
    assert_eq!(versions.state(&root).await, versions.state(&service.root).await);
    assert_eq!(status(&key, &S3Request::new("PUT", path("bucket", "denied")).body("x")).await, 403);
    for (writer, (least, most)) in acknowledged.iter().zip(steps.into_inner()).enumerate() {
        let mut found = Vec::new();
        for number in 0..KEYS {
            found.push(get(&key, &format!("load/{writer}/{number}")).await);
        }
        assert!((*least..=most).any(|steps| state_after(steps) == found), "writer {writer}, steps {least} to {most}");
    }
    restored.text("zone wait --timeout 1m");
    let audit = restored.run("data-audit start --settle 1s");
    assert_eq!(audit.code, 0, "{audit:?}");
    put(&restored, "new", vec![1; 100_000]).await;
    assert_intact(&restored).await;
    assert!(time(&restored).await < 1.0 && time(&service.kill_and_restart()).await > 1e9);
}

// T1: catalog time continues from the backup, as after downtime.
#[tokio::test]
async fn erasure_coded_blobs_and_catalog_time_are_restored() {
    let service = Service::with_bucket("bucket").await;
    let body: Vec<u8> = (0..1_200_000_u32).map(|index| (index % 251) as u8).collect();
    put(&service, "cold", body.clone()).await;
    service.text("storage-class set STANDARD --layout erasure-coded --accept-shared-disks");
    let chunks = |service: &Service| service.json("zone status")["zones"][0]["chunks"]["count"].as_u64();
    let converted = async || service.metrics().await.1.value("cairn_conversion_bytes_total", &[]) > 0.0;
    WAIT.until("the blob is converted", async || converted().await).await;
    let scratch = Scratch::of(&service);
    assert_eq!(scratch.json(&service.data, "create backup")["bytesCopied"], body.len());

    // The backup becomes ten days old, and loses the fields that the manifest of release 0.4.0 lacks.
    let manifest = scratch.path("backup/manifest-1");
    let text = std::fs::read_to_string(&manifest).unwrap();
    let mut fields: Value = serde_json::from_str(text.rsplit_once("\ncrc32c ").unwrap().0).unwrap();
    fields["catalogTimeMs"] = (fields["catalogTimeMs"].as_u64().unwrap() - 864_000_000).into();
    assert_eq!(fields.as_object_mut().unwrap().remove("lackingObjects"), Some(0.into()));
    assert!(fields.as_object_mut().unwrap().remove("erasureCodedClasses").is_some());
    let save = |fields: &Value| {
        let json = fields.to_string();
        std::fs::write(&manifest, format!("{json}\ncrc32c {:08x}\n", cairn_types::crc::of(json.as_bytes()))).unwrap();
    };
    save(&fields);
    let restored = scratch.restore("");
    assert!(get(&restored.root, "cold").await == Some(body));
    WAIT.until("each zone has three shards", async || chunks(&restored) == Some(3)).await;
    let lag = restored.metrics().await.1.value("cairn_catalog_time_lag_seconds", &[]);
    assert!((863_900.0..864_600.0).contains(&lag), "{lag}");

    for field in ["storeFormat", "format"] {
        fields[field] = 99.into();
        save(&fields);
        scratch.assert_fails(&service.data, "verify backup", &["format 99", "newer version"]);
    }
}

// S6
#[tokio::test]
async fn an_interrupted_run_leaves_the_previous_backup_whole() {
    let service = Service::with_bucket("bucket").await;
    put(&service, "old", vec![1; 100_000]).await;
    let scratch = Scratch::of(&service);
    let first = scratch.json(&service.data, "create backup");
    let assert_unchanged = || assert_eq!(scratch.json(Path::new("."), "verify backup")["taken"], first["contents"]["taken"]);
    succeed(&service.root, S3Request::new("DELETE", path("bucket", "old"))).await;
    service.text("trash purge bucket --kept-versions --apply");
    put(&service, "new", vec![2; 100_000]).await;

    // A run fails at its last step.
    let obstacle = scratch.path("backup/manifest-2.new");
    std::fs::create_dir(&obstacle).unwrap();
    scratch.assert_fails(&service.data, "create backup", &["The backup failed", "manifest-2"]);
    scratch.assert_fails(&service.data, "status", &["The backup failed"]);
    assert!(service.metrics().await.1.value("cairn_backup_failed", &[]) > 0.5);
    assert_unchanged();

    // The gateway is killed as soon as a run has begun to write. The obstacle keeps a fast run from completing.
    put(&service, "large", vec![3; 9 << 20]).await;
    let owner = || std::fs::read(scratch.path("backup/cairn-backup")).unwrap();
    let before = owner();
    let mut command = scratch.command(&service.data, "create backup");
    let mut client = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    while owner() == before && client.try_wait().unwrap().is_none() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let service = service.kill_and_restart();
    assert!(service.metrics().await.1.value("cairn_backup_failed", &[]) > 0.5);
    assert_eq!(client.wait().unwrap().code(), Some(1));
    assert_unchanged();
    let restored = scratch.restore("");
    assert!(get(&restored.root, "old").await == Some(vec![1; 100_000]) && get(&restored.root, "new").await.is_none());

    // The next run reuses what the failed ones copied, and removes the rest.
    std::fs::remove_dir(&obstacle).unwrap();
    scratch.assert_fails(&service.data, "status", &["The backup failed"]);
    assert!(scratch.json(&service.data, "create backup --keep 0")["bytesReused"].as_u64() >= Some(100_000));
    assert_eq!((scratch.files_named("blobs").len(), scratch.files_named("catalog").len()), (2, 1));
    assert!(get(&scratch.restore("").root, "large").await == Some(vec![3; 9 << 20]));
    scratch.assert_fails(&service.data, "stop", &["no backup is running"]);
}

// S6
#[tokio::test]
async fn damage_is_reported_and_an_unfinished_restore_is_not_served() {
    let service = Service::with_bucket("bucket").await;
    put(&service, "lost", vec![1; 100_000]).await;
    put(&service, "kept", vec![2; 100_000]).await;
    let scratch = Scratch::of(&service);
    scratch.json(&service.data, "create backup");
    let flip = |file: &Path| {
        let mut bytes = std::fs::read(file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(file, bytes).unwrap();
    };
    let blob = scratch.files().into_iter().find(|(_, bytes)| bytes.get(50_000) == Some(&1)).unwrap().0;
    let piece = scratch.files_named("rows").remove(0);
    for file in [scratch.path("backup/manifest-1"), scratch.files_named("catalog").remove(0), piece.clone(), blob.clone()] {
        flip(&file);
        let corrupt = format!("{} is corrupt", file.file_name().unwrap().display());
        scratch.assert_fails(&service.data, "verify backup", &[&corrupt]);
        let target = tempfile::tempdir().unwrap();
        let data = target.path().join("data");
        scratch.assert_fails(&data, RESTORE, &[&corrupt]);
        if data.exists() {
            let Err((log, _)) = Service::try_start(target, &["--serve-migrated"], &[]) else { panic!("it serves") };
            assert_contains(&log, &["unfinished restore of a backup"]);
        }
        flip(&file);
    }

    std::fs::remove_file(&blob).unwrap();
    scratch.assert_fails(&service.data, "verify backup", &["is missing", "1 file is damaged"]);
    let partial = scratch.restore(" --skip-damaged");
    assert!(get(&partial.root, "kept").await == Some(vec![2; 100_000]));
    let audit = partial.run("data-audit start --settle 1s");
    assert!(audit.code == 1 && audit.output.contains("lost") && !audit.output.contains("kept"), "{audit:?}");
    // A run also replaces a corrupt piece of metadata, which every generation may share.
    flip(&piece);
    assert_eq!(scratch.json(&service.data, "create backup")["blobsCopied"], 1);
    scratch.json(&service.data, "verify backup");
}

// S6
#[tokio::test]
async fn a_restore_that_skips_damage_keeps_what_is_intact_in_the_same_files() {
    let service = Service::with_bucket("bucket").await;
    for (key, fill, length) in [("large", 1, 9 << 20), ("before", 2, 1000), ("hit", 3, 1000), ("after", 4, 1000)] {
        put(&service, key, vec![fill; length]).await;
    }
    let scratch = Scratch::of(&service);
    scratch.json(&service.data, "create backup");
    for fill in [1, 3] {
        let find =
            |(file, bytes): (PathBuf, Vec<u8>)| Some((file, bytes.windows(100).position(|run| run == [fill; 100])?, bytes));
        let (file, offset, mut bytes) = scratch.files().into_iter().find_map(find).unwrap();
        bytes[offset + 50] = 0;
        std::fs::write(file, bytes).unwrap();
    }
    let target = tempfile::tempdir().unwrap();
    scratch.assert_fails(&target.path().join("refused"), RESTORE, &["is corrupt"]);
    let outcome = Outcome::of(&mut scratch.command(&target.path().join("data"), &format!("{RESTORE} --skip-damaged")));
    assert!(outcome.output.contains("1 object:") && outcome.output.contains(" hit "), "{outcome:?}");
    let restored = Service::try_start::<&str>(target, &[], &[]).unwrap();
    assert_eq!(get(&restored.root, "before").await, Some(vec![2; 1000]));
    assert_eq!(get(&restored.root, "after").await, Some(vec![4; 1000]));
    let end = S3Request::new("GET", path("bucket", "large")).header("range", "bytes=-1000");
    assert_eq!(restored.root.send(&end).await.unwrap().body, vec![1; 1000]);
}

// S7
#[tokio::test]
async fn wrong_directories_and_wrong_keys_are_refused() {
    let service = Service::start();
    let scratch = Scratch::of(&service);
    let data = service.data.clone();
    let target = scratch.path("target");
    service.assert_fails(&format!("master-key export {}", scratch.path("keys").display()), 1, &["Name a new file"]);
    scratch.assert_fails(&data, "status", &["no backup has run"]);
    scratch.assert_fails(&data, "verify backup", &["no complete backup"]);
    scratch.assert_fails(&target, "create backup", &["There is no data directory"]);
    std::os::unix::fs::symlink(&data, scratch.path("link")).unwrap();
    for (directory, reason) in [
        ("link", "inside the store's directory"),
        ("link/backup", "inside the store's directory"),
        ("link/gland/backup", "inside the store's directory"),
        ("unmounted/backup", "parent directory must exist"),
        ("keys", "keys"),
        (".", "is not empty"),
    ] {
        scratch.assert_fails(&data, &format!("create {directory}"), &[reason]);
    }
    assert!(!data.join("backup").exists() && !scratch.path("lock").exists());
    for body in [r#"{"directory":"relative"}"#, &format!(r#"{{"directory":"{}","holdSeconds":0}}"#, target.display())] {
        assert_eq!(service.post("/v1/backup", body).0, 400, "{body}");
    }
    scratch.assert_fails(&data, "create s3://bucket", &["Add --s3 URL"]);
    for line in ["create s3:/bucket", "create https://s3.invalid/bucket", "create a --s3 https://s3.invalid"] {
        scratch.assert_fails(&data, line, &["write s3://BUCKET/PREFIX"]);
    }

    // The store is rolled back to a copy from before the backup, so it lacks what the backup has.
    let service = service.stop_and_restart(|data| crate::copy(data, &scratch.path("copy"))).unwrap();
    create_bucket(&service.root, "bucket").await;
    put(&service, "object", vec![1; 100_000]).await;
    scratch.json(&data, "create backup");
    let files = scratch.files();
    let rolled_back = service.stop_and_restart(|data| {
        std::fs::remove_dir_all(data).unwrap();
        crate::copy(&scratch.path("copy"), data);
    });
    let service = rolled_back.unwrap();
    scratch.assert_fails(&data, "create backup", &["another history of this store"]);
    let other = Service::start();
    scratch.assert_fails(&other.data, "create backup", &["a backup of another store"]);

    other.text(&format!("master-key export {}", scratch.path("other-keys").display()));
    for command in ["verify", "restore"] {
        scratch.assert_fails(&target, &format!("{command} backup --master-key-file other-keys"), &["needs master key"]);
        scratch.assert_fails(&target, &format!("{command} backup --master-key-file missing"), &["the master key missing"]);
    }
    assert_eq!(Outcome::of(&mut scratch.command(&target, "restore backup")).code, 2);
    scratch.assert_fails(&service.data, RESTORE, &["is not empty"]);
    scratch.assert_fails(&target, &format!("{RESTORE} --zone a=a --zone b=b --zone c=copy"), &["copy is not empty"]);
    scratch.assert_fails(&scratch.path("backup/store"), RESTORE, &["inside the backup"]);
    assert!(!target.exists() && scratch.files() == files);

    // A backup that cannot be continued does not verify.
    std::fs::write(scratch.path("backup/cairn-backup"), "corrupt").unwrap();
    for line in ["verify backup --master-key-file keys", "create backup"] {
        scratch.assert_fails(&service.data, line, &["cairn-backup", "a new directory"]);
    }
}
