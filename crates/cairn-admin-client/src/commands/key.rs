//! `cairn admin key`.

use std::fmt;
use std::io::{self, BufRead, Read};

use cairn_admin_api::{Access, CreatedKey, Credentials, Empty, Failure, FailureCode, Grant, Key, List, NewKey, Scope, Secret};
use clap::{ArgGroup, Args, Subcommand};

use super::filters;
use crate::output::Output;
use crate::{Client, ClientResult, encode, render};

/// The longest secret that is read from standard input, bytes.
const SECRET_BYTES_MAX: u64 = 4096;

/// About access keys.
#[derive(Debug, Clone, Subcommand)]
pub enum KeyCommand {
    /// Make a key, and print both halves: this once, they cannot be had again.
    #[command(group = ArgGroup::new("opens").required(true).args(["buckets", "whole_tenant", "root"]))]
    Create {
        /// What the key may access.
        #[command(flatten)]
        rights: Rights,
        /// A root key: it opens everything in the default tenant.
        #[arg(long, conflicts_with_all = ["readonly", "tenant", "whole_tenant", "buckets"])]
        root: bool,
    },
    /// Take a key that exists elsewhere, so that its users need not change anything. Without --bucket it opens every bucket of its tenant.
    Import {
        /// What the key may access.
        #[command(flatten)]
        rights: Rights,
        /// The public half.
        #[arg(long, env = "CAIRN_ACCESS_KEY_ID", value_name = "ID")]
        access_key_id: String,
        /// The secret half; "-" reads it from standard input. Other users see command lines: better give it so, or by the variable.
        #[arg(long, env = "CAIRN_SECRET_ACCESS_KEY", hide_env_values = true, value_name = "SECRET")]
        secret_access_key: HiddenText,
    },
    /// Show the keys, and what each opens. Secrets are never shown.
    List {
        /// Of this tenant only.
        #[arg(long)]
        tenant: Option<String>,
        /// Of this account only (id or name), in --tenant or the default one.
        #[arg(long)]
        account: Option<String>,
        /// Those that were given this bucket, in --tenant or the default one.
        #[arg(long)]
        bucket: Option<String>,
    },
    /// Revoke a key: within a second it opens nothing.
    Revoke {
        /// Its public half.
        #[arg(value_name = "ID")]
        access_key_id: String,
    },
}

/// What a key is to open, and who it acts for.
#[derive(Debug, Clone, Args)]
pub struct Rights {
    /// A bucket that it opens, and nothing else; may be given more than once.
    #[arg(long = "bucket", value_name = "BUCKET")]
    pub buckets: Vec<String>,
    /// It opens every bucket of its tenant, those to come included, and may make and remove buckets.
    #[arg(long, conflicts_with = "buckets")]
    pub whole_tenant: bool,
    /// It reads and lists, and can change nothing.
    #[arg(long)]
    pub readonly: bool,
    /// The tenant in which it finds buckets; the default one if not given.
    #[arg(long)]
    pub tenant: Option<String>,
    /// Who it acts for (id or name). If not given: the owner of the first bucket, else the tenant's account "root".
    #[arg(long)]
    pub account: Option<String>,
    /// A note for people, shown in the list.
    #[arg(long)]
    pub description: Option<String>,
}

/// A text from the command line that is not shown.
#[derive(Clone)]
pub struct HiddenText(String);

impl std::str::FromStr for HiddenText {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for HiddenText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("HiddenText(…)")
    }
}

impl HiddenText {
    /// The text, or what standard input begins with.
    fn read(self, input: impl Read) -> ClientResult<Secret> {
        if self.0 != "-" {
            return Ok(Secret(self.0));
        }
        let invalid = |message: &str| Failure { code: FailureCode::Invalid, message: message.to_owned() };
        let mut line = String::new();
        let read = io::BufReader::new(input.take(SECRET_BYTES_MAX)).read_line(&mut line);
        read.map_err(|error| invalid(&format!("the secret could not be read from standard input: {error}")))?;
        let secret = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        if secret.is_empty() {
            return Err(invalid("there is no secret on standard input"));
        }
        Ok(Secret(secret.to_owned()))
    }
}

impl Rights {
    fn key(self, root: bool, credentials: Option<Credentials>) -> NewKey {
        let Self { buckets, whole_tenant: _, readonly, tenant, account, description } = self;
        let access = |full| if readonly { Access::Read } else { full };
        let grants = if root {
            vec![Grant { scope: Scope::Store, bucket: None, access: Access::Administer }]
        } else if buckets.is_empty() {
            vec![Grant { scope: Scope::Tenant, bucket: None, access: access(Access::Administer) }]
        } else {
            let grant = |name| Grant { scope: Scope::Bucket, bucket: Some(name), access: access(Access::Write) };
            buckets.into_iter().map(grant).collect()
        };
        NewKey { grants, tenant, account, description, credentials }
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: KeyCommand) -> ClientResult<()> {
    match command {
        KeyCommand::Create { rights, root } => {
            let made: CreatedKey = client.post("/v1/keys", &rights.key(root, None)).await?;
            output.remark(&format!("{} The secret is shown this once:", render::key_sentence(&made.key)));
            output.result(&made, || render::credentials(&made))
        }
        KeyCommand::Import { rights, access_key_id, secret_access_key } => {
            let secret_access_key = secret_access_key.read(io::stdin())?;
            let credentials = Credentials { access_key_id, secret_access_key };
            let made: CreatedKey = client.post("/v1/keys", &rights.key(false, Some(credentials))).await?;
            output.result(&made, || format!("Imported. {}\n", render::key_sentence(&made.key)))
        }
        KeyCommand::List { tenant, account, bucket } => {
            let filters = filters(&[("tenant", tenant), ("account", account), ("bucket", bucket)]);
            let items: Vec<Key> = client.list(&format!("/v1/keys?{filters}")).await?;
            output.result(&List { items: items.clone(), next: None }, || render::keys(&items))
        }
        KeyCommand::Revoke { access_key_id } => {
            let done: Empty = client.delete(&format!("/v1/keys/{}", encode(&access_key_id))).await?;
            output.result(&done, || format!("Revoked {access_key_id}: it opens nothing any more.\n"))
        }
    }
}

#[cfg(test)]
mod tests;
