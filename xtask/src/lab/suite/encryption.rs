//! Encrypted objects in the lab: nothing stores their plaintext (C1), and they survive a rotation of the master key (C5). The
//! migration and disk loss scenarios read them too.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{RECOVERY_SECONDS_MAX, Suite};
use crate::e2e::tree::{self, Random};
use crate::lab::component::{self, Home};
use crate::lab::plan::{Zone, ports};
use crate::lab::stack::{gateway, patroni, seaweedfs};
use crate::wait;

/// Inline, one chunk, and a multipart upload whose last part is inline.
const LENGTHS: [usize; 5] = [64, 16_000, 16_384, 300_000, (8 << 20) + 100];
const SECRET: &str = "plaintext of an encrypted object";
/// In objects that are not encrypted, to show that the search finds plaintext.
const CONTROL: &str = "plaintext of a control object";
const NEW_MASTER_KEY: &str = "6e65772d6e65772d6e65772d6e65772d6e65772d6e65772d6e65772d6e65772d";

/// Writes files of every size class. They do not compress, and have the marker in every KiB.
fn write_files(directory: &Path, marker: &str) -> anyhow::Result<()> {
    crate::e2e::fresh_directory(directory)?;
    let mut random = Random(1);
    for length in LENGTHS {
        let mut bytes: Vec<u8> = std::iter::repeat_with(|| random.next().to_le_bytes()).flatten().take(length).collect();
        for block in bytes.chunks_mut(1024).filter(|block| block.len() >= marker.len()) {
            block[..marker.len()].copy_from_slice(marker.as_bytes());
        }
        std::fs::write(directory.join(length.to_string()), bytes)?;
    }
    Ok(())
}

/// Whether a file at or below `path` contains the marker, as text or as PostgreSQL dumps it.
fn contains(path: &Path, marker: &str) -> anyhow::Result<bool> {
    let hexadecimal: Vec<String> = marker.bytes().map(|byte| format!("{byte:02x}")).collect();
    let mut command = Command::new("grep");
    command.env("LC_ALL", "C").args(["-r", "-l", "-a", "-F", "-D", "skip", "-e", marker, "-e", &hexadecimal.concat()]).arg(path);
    // The exit code is not used, because the servers remove files meanwhile.
    Ok(!command.output().context("cannot run grep")?.stdout.is_empty())
}

impl Suite<'_, '_> {
    fn sync_at(&mut self, endpoint: Option<&str>, arguments: &[&str]) -> anyhow::Result<()> {
        let endpoint: Vec<&str> = endpoint.into_iter().flat_map(|endpoint| ["--endpoint-url", endpoint]).collect();
        self.aws(&[&["s3", "sync", "--quiet"], arguments, &endpoint].concat())
    }

    /// Writes encrypted objects to the embedded store that is about to be migrated.
    pub(super) fn write_encrypted(&mut self, data: &Path, endpoint: &str) -> anyhow::Result<()> {
        let files = self.scratch("secret")?;
        write_files(&files, SECRET)?;
        self.administer_at(data, &["kms", "create", "lab"])?;
        let options = ["--sse", "aws:kms", "--sse-kms-key-id", "lab"];
        self.sync_at(Some(endpoint), &[&[&*files.to_string_lossy(), "s3://moved/kms"], options.as_slice()].concat())
    }

    /// Writes the same files through the lab's gateways, which encrypt them.
    fn encrypt_at_gateways(&mut self) -> anyhow::Result<()> {
        let files = self.scratch("secret")?;
        self.sync_at(None, &[&files.to_string_lossy(), "s3://moved/s3", "--sse", "AES256"])
    }

    /// Compares the encrypted objects under a prefix with their files.
    pub(super) fn read_encrypted(&mut self, prefix: &str, endpoint: Option<&str>) -> anyhow::Result<()> {
        let files = self.scratch("secret")?;
        let down = self.scratch("secret down")?;
        crate::e2e::fresh_directory(&down)?;
        self.sync_at(endpoint, &[&format!("s3://moved/{prefix}"), &down.to_string_lossy()])?;
        tree::same(&files, &down)
    }

    /// Searches for objects that were migrated into the lab and for objects that its gateways encrypted.
    pub fn no_plaintext(&mut self) -> anyhow::Result<()> {
        let control = self.scratch("control")?;
        write_files(&control, CONTROL)?;
        self.encrypt_at_gateways()?;
        self.sync_at(None, &[&control.to_string_lossy(), "s3://moved/control"])?;
        self.read_encrypted("kms", None)?;
        self.read_encrypted("s3", None)?;
        self.wait_until_healthy()?;

        let primary = self.primary()?;
        let dump = self.scratch("dump.sql")?;
        let mut command = self.client(Path::new(patroni::PROGRAMS).join("pg_dump"))?;
        command.env("PGPASSWORD", patroni::PASSWORD).args(["--host", &primary.address().to_string()]);
        command.args(["--port", &ports::POSTGRESQL.to_string(), "--username", patroni::ADMINISTRATOR, patroni::USER]);
        self.context.run(command.arg("--file").arg(&dump))?;

        let lab = self.lab()?;
        let directory = |zone, name: &str| component::directory(lab.name(), Home::Zone(zone), name);
        let mut places: Vec<Vec<PathBuf>> = vec![vec![dump], vec![directory(primary, patroni::NAME).join("data/pg_wal")]];
        for zone in Zone::ALL {
            places.push(seaweedfs::volume_servers(lab.shape()).map(|(name, _)| directory(zone, &name)).collect());
        }
        for paths in places {
            let any = |marker| paths.iter().try_fold(false, |found, path| anyhow::Ok(found || contains(path, marker)?));
            ensure!(any(CONTROL)?, "the search does not find unencrypted objects in {paths:?}");
            ensure!(!any(SECRET)?, "{paths:?} holds plaintext");
        }
        Ok(())
    }

    /// Follows docs/how-to/encryption.md, and ends with gateways that have only the new key.
    pub fn master_key_is_rotated(&mut self) -> anyhow::Result<()> {
        self.encrypt_at_gateways()?;
        let refused = format!("{:?}", self.administer(Zone::Geneva, &["master-key", "rotate"]));
        ensure!(refused.contains("has no new key"), "a rotation without a new key was not refused: {refused}");
        self.restart_with_new_key(true)?;
        let status = self.administer(Zone::Geneva, &["master-key", "rotate"])?;
        let retired = &status["masterKeys"][1];
        ensure!(retired["state"] == "retired" && retired["accessKeys"] == 0 && retired["keyVersions"] == 0, "{status}");
        self.read_encrypted("kms", None)?;
        self.restart_with_new_key(false)?;
        self.read_encrypted("kms", None)?;
        self.read_encrypted("s3", None)
    }

    fn restart_with_new_key(&self, keeps_old_key: bool) -> anyhow::Result<()> {
        let lab = self.lab()?;
        for zone in Zone::ALL {
            let path = component::directory(lab.name(), Home::Zone(zone), gateway::NAME).join("master-key");
            let mut file = std::fs::File::options().write(true).append(keeps_old_key).truncate(!keeps_old_key).open(path)?;
            writeln!(file, "{NEW_MASTER_KEY}")?;
            lab.kill(zone, Some(gateway::NAME))?;
            lab.heal(zone)?;
        }
        for zone in Zone::ALL {
            wait::until("the gateway is back", RECOVERY_SECONDS_MAX, || {
                let status = self.administer(zone, &["zone", "status"])?;
                ensure!(status["ready"] == true, "{status}");
                Ok(())
            })?;
        }
        self.wait_until_healthy()
    }
}
