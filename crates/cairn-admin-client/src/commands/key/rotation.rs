//! `cairn admin key create --replaces`.

use std::time::Duration;

use cairn_admin_api::{KeyOwner, RotateKey, endpoints};
use cairn_config::value;
use clap::Args;

use super::KeyOptions;
use crate::output::Output;
use crate::render::{self, minute};
use crate::{Client, ClientResult};

/// The options that conflict with `--replaces`, because the new key takes its settings from the old one.
const COPIED: [&str; 7] = ["readonly", "prefix", "no_delete", "policy", "account", "description", super::Existing::ID];

/// The options of a rotation.
#[derive(Debug, Clone, Args)]
pub struct RotationOptions {
    /// Rotate this key: the new key gets its access, limits and expiry
    #[arg(long, value_name = "ID", requires = "overlap", conflicts_with_all = COPIED)]
    replaces: Option<String>,
    /// How long the replaced key keeps working, such as 1d; 0 ends it at once
    #[arg(long, value_name = "DURATION", requires = "replaces", value_parser = value::duration)]
    overlap: Option<Duration>,
}

impl RotationOptions {
    /// The old key's ID and the overlap, if the command rotates a key.
    pub(super) fn requested(self) -> Option<(String, Duration)> {
        self.replaces.zip(self.overlap)
    }
}

pub(super) async fn run(client: &Client, output: Output, id: &str, overlap: Duration, options: KeyOptions) -> ClientResult<()> {
    let owner = KeyOwner { tenant: options.permissions.tenant, account: None };
    let inherits_expiry = options.expires.is_none();
    let request = RotateKey { overlap_seconds: overlap.as_secs(), expires: options.expires };
    let rotated = client.call(endpoints::RotateKey(id.trim().to_owned(), owner, request)).await?;
    let old = &rotated.replaced;
    let end = match old.expires.as_deref() {
        _ if !old.enabled => "stays disabled".to_owned(),
        Some(time) if !overlap.is_zero() => format!("works until {} UTC", minute(time)),
        _ => "has expired".to_owned(),
    };
    output.remark(&format!("The old key {} {end}.", old.access_key_id));
    if inherits_expiry && let Some(time) = rotated.created.key.expires.as_deref() {
        let time = minute(time);
        output.warning(&format!("the new key has the old one's expiry, {time} UTC. To change it, rotate it with --expires"));
    }
    output.remark(&format!("{} Its secret is shown only this once:", render::key_sentence(&rotated.created.key)));
    // The secret is printed first, because it would be lost if the listing hung.
    output.result(&rotated, || render::credentials(&rotated.created))?;
    super::warn_of_created_keys(client, output, &old.access_key_id, Some(old.tenant.clone())).await;
    Ok(())
}
