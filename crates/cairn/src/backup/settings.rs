//! The settings of a gateway that schedule its store's backup, or restore one into a new store.

use std::path::PathBuf;

use cairn_admin_client::commands::backup::{Destination, NIGHTLY, bucket_url};
use cairn_admin_server::{DeclaredBackup, check_backup_schedule};
use clap::Args;

const BACKUP: &str = "Backup";

/// Declared as [`crate::cli`] describes.
#[derive(Debug, Clone, Args)]
pub struct BackupSettings {
    /// Back up the store to this absolute directory or s3://BUCKET/PREFIX, at once and then on a schedule
    ///
    /// Set it on every gateway.
    #[arg(id = "backup.destination", long = "backup-destination", env = "CAIRN_BACKUP_DESTINATION", value_name = "DESTINATION")]
    #[arg(value_parser = parse_address, help_heading = BACKUP, hide_short_help = true)]
    destination: Option<String>,
    /// Times of the backups, as a cron expression in UTC
    #[arg(id = "backup.schedule", long = "backup-schedule", env = "CAIRN_BACKUP_SCHEDULE", value_name = "EXPRESSION")]
    #[arg(default_value = NIGHTLY, value_parser = parse_schedule, help_heading = BACKUP, hide_short_help = true)]
    schedule: String,
    /// URL of the S3 API that has the bucket
    #[arg(id = "backup.endpoint", long = "backup-endpoint", env = "CAIRN_BACKUP_ENDPOINT", value_name = "URL")]
    #[arg(help_heading = BACKUP, hide_short_help = true)]
    endpoint: Option<String>,
    /// Region of the bucket, if it is not us-east-1
    #[arg(id = "backup.region", long = "backup-region", env = "CAIRN_BACKUP_REGION", value_name = "NAME")]
    #[arg(help_heading = BACKUP, hide_short_help = true)]
    region: Option<String>,
    /// AWS credentials file, or a directory with the files accessKeyID and secretAccessKey. It is read again for each run
    #[arg(id = "backup.credentials_file", long = "backup-credentials-file", env = "CAIRN_BACKUP_CREDENTIALS_FILE")]
    #[arg(value_name = "FILE", help_heading = BACKUP, hide_short_help = true)]
    credentials_file: Option<PathBuf>,
    /// CA certificates (PEM) that verify the S3 API, instead of the system's CAs
    #[arg(id = "backup.ca_file", long = "backup-ca-file", env = "CAIRN_BACKUP_CA_FILE", value_name = "FILE")]
    #[arg(help_heading = BACKUP, hide_short_help = true)]
    ca_file: Option<PathBuf>,
    /// Restore this backup before the store first serves; clustered mode only
    ///
    /// It has no effect on a catalog that holds a store.
    #[arg(id = "backup.restore_from", long = "backup-restore-from", env = "CAIRN_BACKUP_RESTORE_FROM")]
    #[arg(value_name = "DESTINATION", value_parser = parse_address, help_heading = BACKUP, hide_short_help = true)]
    restore_from: Option<String>,
    /// Generation to restore, instead of the newest
    #[arg(id = "backup.restore_generation", long = "backup-restore-generation", env = "CAIRN_BACKUP_RESTORE_GENERATION")]
    #[arg(value_name = "COUNT", value_parser = cairn_config::value::count_in(0..=u64::MAX))]
    #[arg(help_heading = BACKUP, hide_short_help = true)]
    pub restore_generation: Option<u64>,
}

/// Settings that have no effect without another one.
pub const REQUIREMENTS: [(&str, &str); 7] = [
    ("backup.schedule", "backup.destination"),
    ("backup.endpoint", "backup.credentials_file"),
    ("backup.credentials_file", "backup.endpoint"),
    ("backup.region", "backup.endpoint"),
    ("backup.ca_file", "backup.endpoint"),
    ("backup.restore_from", "postgresql.connection"),
    ("backup.restore_generation", "backup.restore_from"),
];

fn parse_address(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let directory = || text.starts_with('/').then(|| text.to_owned());
    bucket_url(text).or_else(directory).ok_or("expected an absolute directory, or s3://BUCKET/PREFIX")
}

fn parse_schedule(text: &str) -> Result<String, String> {
    check_backup_schedule(text).map(|()| text.trim().to_owned())
}

impl BackupSettings {
    /// Checks the settings against each other, and opens no file.
    pub fn check(&self) -> Result<(), String> {
        let bucket = self.destination.iter().chain(&self.restore_from).find_map(|address| bucket_url(address));
        match (bucket, &self.endpoint) {
            (Some(bucket), None) => Err(format!("{bucket} needs the URL of its S3 service; set backup.endpoint")),
            (None, Some(_)) => Err("backup.endpoint needs a backup.destination that starts with s3://".to_owned()),
            _ if self.destination.is_some() && self.destination == self.restore_from => {
                Err("a restored store cannot continue the backup that it comes from; set another backup.destination".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn at(&self, address: &str) -> Destination {
        Destination {
            address: Some(address.into()),
            s3: self.endpoint.clone().filter(|_| bucket_url(address).is_some()),
            credentials: self.credentials_file.clone(),
            region: self.region.clone(),
            virtual_hosted: false,
            remote_ca: self.ca_file.clone(),
        }
    }

    /// The schedule, if the settings have one. A file that cannot be read fails only the runs.
    pub fn declared(&self) -> Option<DeclaredBackup> {
        let directory = self.destination.clone()?;
        let destination = self.at(&directory);
        let service = move || destination.resolve().map(|(_, service)| service).map_err(|failure| failure.message);
        Some(DeclaredBackup { directory, cron: self.schedule.clone(), service: Box::new(service) })
    }

    /// The backup that an empty store is restored from.
    pub fn source(&self) -> Option<Destination> {
        self.restore_from.as_deref().map(|address| self.at(address))
    }
}
