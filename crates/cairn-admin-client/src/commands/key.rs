//! `cairn admin key`.

use std::fmt;
use std::io::{self, BufRead, Read};

use cairn_admin_api::{Access, CreatedKey, Credentials, Empty, Failure, FailureCode, Grant, Key, List, NewKey, Scope, Secret};
use clap::{ArgGroup, Args, Subcommand};

use super::filters;
use crate::output::Output;
use crate::{Client, ClientResult, encode, render};

/// The size limit of a secret on standard input.
const SECRET_BYTES_MAX: u64 = 4096;

/// The subcommands of `cairn admin key`.
#[derive(Debug, Clone, Subcommand)]
pub enum KeyCommand {
    /// Create an access key and print its secret, which cannot be shown again
    #[command(group = ArgGroup::new("opens").required(true).args(["buckets", "whole_tenant", "root"]))]
    Create {
        /// What the key may access.
        #[command(flatten)]
        permissions: Permissions,
        /// Create a root key, which has full access to the default tenant
        #[arg(long, conflicts_with_all = ["readonly", "tenant", "whole_tenant", "buckets"])]
        root: bool,
    },
    /// Import an existing access key, so that its users can keep their credentials
    ///
    /// Without --bucket, the key has access to every bucket of its tenant.
    Import {
        /// What the key may access.
        #[command(flatten)]
        permissions: Permissions,
        /// The access key ID
        #[arg(long, env = "CAIRN_ACCESS_KEY_ID", value_name = "ID")]
        access_key_id: String,
        /// The secret, or "-" to read it from standard input. Prefer "-" or the variable: other users can see command lines
        #[arg(long, env = "CAIRN_SECRET_ACCESS_KEY", hide_env_values = true, value_name = "SECRET")]
        secret_access_key: SecretArgument,
    },
    /// List access keys and their permissions, without secrets
    List {
        /// List only this tenant's keys
        #[arg(long)]
        tenant: Option<String>,
        /// List only the keys of this account (ID or name), in --tenant or the default tenant
        #[arg(long)]
        account: Option<String>,
        /// List only keys with a grant on this bucket, in --tenant or the default tenant
        #[arg(long)]
        bucket: Option<String>,
    },
    /// Revoke an access key; it stops working within a second
    Revoke {
        /// The access key ID
        #[arg(value_name = "ID")]
        access_key_id: String,
    },
}

/// A key's permissions and owner.
#[derive(Debug, Clone, Args)]
pub struct Permissions {
    /// Grant access to this bucket only; repeat it for several buckets
    #[arg(long = "bucket", value_name = "BUCKET")]
    pub buckets: Vec<String>,
    /// Grant access to all current and future buckets of the tenant, and allow creating and deleting buckets
    #[arg(long, conflicts_with = "buckets")]
    pub whole_tenant: bool,
    /// Allow only reading and listing
    #[arg(long)]
    pub readonly: bool,
    /// The tenant in which the key resolves bucket names [default: the default tenant]
    #[arg(long)]
    pub tenant: Option<String>,
    /// The key's account, by ID or name [default: the owner of the first bucket, or the tenant's account "root"]
    #[arg(long)]
    pub account: Option<String>,
    /// A note that `cairn admin key list` shows
    #[arg(long)]
    pub description: Option<String>,
}

/// An argument that is redacted in debug output.
#[derive(Clone)]
pub struct SecretArgument(String);

impl std::str::FromStr for SecretArgument {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for SecretArgument {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("HiddenText(…)")
    }
}

impl SecretArgument {
    /// Returns the argument, or the first line of `input` if the argument is `-`.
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

impl Permissions {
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
        KeyCommand::Create { permissions, root } => {
            let made: CreatedKey = client.post("/v1/keys", &permissions.key(root, None)).await?;
            output.remark(&format!("{} Its secret is shown only this once:", render::key_sentence(&made.key)));
            output.result(&made, || render::credentials(&made))
        }
        KeyCommand::Import { permissions, access_key_id, secret_access_key } => {
            let secret_access_key = secret_access_key.read(io::stdin())?;
            let credentials = Credentials { access_key_id, secret_access_key };
            let made: CreatedKey = client.post("/v1/keys", &permissions.key(false, Some(credentials))).await?;
            output.result(&made, || format!("Imported. {}\n", render::key_sentence(&made.key)))
        }
        KeyCommand::List { tenant, account, bucket } => {
            let filters = filters(&[("tenant", tenant), ("account", account), ("bucket", bucket)]);
            let items: Vec<Key> = client.list(&format!("/v1/keys?{filters}")).await?;
            output.result(&List { items: items.clone(), next: None }, || render::keys(&items))
        }
        KeyCommand::Revoke { access_key_id } => {
            let done: Empty = client.delete(&format!("/v1/keys/{}", encode(&access_key_id))).await?;
            output.result(&done, || format!("Revoked the key {access_key_id}.\n"))
        }
    }
}

#[cfg(test)]
mod tests;
