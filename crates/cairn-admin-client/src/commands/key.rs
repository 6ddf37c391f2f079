//! `cairn admin key`.

pub(super) mod reaching;
mod rotation;

use std::fmt;
use std::io::{self, BufRead, Read};
use std::path::PathBuf;

use cairn_admin_api::{
    Access, Credentials, Failure, Grant, Key, KeyFilter, KeyOwner, KeyScope, KeyState, NarrowKey, NewKey, Scope, Secret,
    endpoints,
};
use cairn_config::file::{Cause, before_comment, decode};
use clap::{ArgGroup, Args, Subcommand};
use zeroize::Zeroizing;

use self::reaching::Reaching;
use self::rotation::RotationOptions;
use super::existing::{Existing, Found};
use super::{DEFAULT_TENANT, limits, not_found, print_policy, read_document};
use crate::output::Output;
use crate::render::facts::Facts;
use crate::{Client, ClientResult, render};

/// The size limit of a secret on standard input.
const SECRET_BYTES_MAX: u64 = 4096;
const CREATE_ONCE: &str = "Succeed and print no secret if the tenant has a key with this --description and these permissions";

/// The subcommands of `cairn admin key`.
#[derive(Debug, Clone, Subcommand)]
pub enum KeyCommand {
    /// Create or rotate an access key and print its secret, which cannot be shown again
    #[command(group = ArgGroup::new("opens").required(true).args(["buckets", "whole_tenant", "own_buckets", "user", "manage_users", "root", "replaces"]))]
    #[command(mut_arg(Existing::ID, |arg| arg.requires("description").help(CREATE_ONCE)))]
    Create {
        /// What the key may access.
        #[command(flatten)]
        options: KeyOptions,
        /// Create a root key, which has full access to the default tenant
        #[arg(long, conflicts_with_all = ["readonly", "tenant", "whole_tenant", "buckets", "own_buckets", "user", "manage_users", "prefix", "no_delete", "policy"])]
        root: bool,
        /// The key that it replaces.
        #[command(flatten)]
        rotation: RotationOptions,
    },
    /// Import an existing access key, so that its users can keep their credentials
    ///
    /// Name its access, as for `key create`. The ID of a deleted key cannot be imported.
    #[command(group = ArgGroup::new("opens").required(true).multiple(true).args(["buckets", "whole_tenant", "own_buckets", "user", "manage_users"]))]
    Import {
        /// What the key may access.
        #[command(flatten)]
        options: KeyOptions,
        /// The access key ID
        #[arg(long, env = "CAIRN_ACCESS_KEY_ID", value_name = "ID")]
        access_key_id: String,
        /// The secret, or "-" to read it from standard input. Prefer "-" or the variable: other users can see command lines
        #[arg(long, env = "CAIRN_SECRET_ACCESS_KEY", hide_env_values = true, value_name = "SECRET")]
        secret_access_key: SecretArgument,
    },
    /// List access keys with their permissions, expiry and last use, without secrets
    List {
        /// List only this tenant's keys
        #[arg(long)]
        tenant: Option<String>,
        /// List only the keys of this account (ID or name), in --tenant or the default tenant
        #[arg(long)]
        account: Option<String>,
        /// List only the keys that reach this bucket, in --tenant or the default tenant
        #[arg(long)]
        bucket: Option<String>,
        /// List only the keys of this user, in --tenant or the default tenant
        #[arg(long, conflicts_with = "account")]
        user: Option<String>,
    },
    /// Show an access key with all that limits it, without its secret
    Show {
        /// The key.
        #[command(flatten)]
        key: KeyArguments,
        /// Print only its policy, in the form that --policy takes
        #[arg(long)]
        document: bool,
    },
    /// Reduce a key to some of its buckets, or to reading; its secret stays the same
    #[command(group = ArgGroup::new("keeps").required(true).args(["buckets", "whole_tenant"]))]
    Narrow {
        /// The key.
        #[command(flatten)]
        key: KeyArguments,
        /// Keep access to this bucket; repeat it for several buckets
        #[arg(long = "bucket", value_name = "BUCKET")]
        buckets: Vec<String>,
        /// Keep access to all buckets of the tenant
        #[arg(long, requires = "readonly")]
        whole_tenant: bool,
        /// Keep only reading and listing
        #[arg(long = "read-only")]
        readonly: bool,
    },
    /// Stop an access key and its temporary credentials within a second, until you enable it again
    Disable(KeyArguments),
    /// Let a disabled access key work again
    Enable(KeyArguments),
    /// Revoke an access key for good; it stops working within a second
    Delete(KeyArguments),
}

/// Selects an access key.
#[derive(Debug, Clone, Args)]
pub struct KeyArguments {
    /// The access key ID
    id: String,
    /// Fail unless the key belongs to this tenant
    #[arg(long)]
    tenant: Option<String>,
}

impl KeyArguments {
    fn owner(&self) -> KeyOwner {
        KeyOwner { tenant: self.tenant.clone(), account: None }
    }
}

/// The options of a new key.
#[derive(Debug, Clone, Args)]
pub struct KeyOptions {
    /// What the key may access.
    #[command(flatten)]
    pub permissions: Permissions,
    /// Act as --account, as on AWS: create and use its own buckets, and use what policies and ACLs grant it
    #[arg(long, requires = "account", conflicts_with_all = ["buckets", "whole_tenant", "readonly"])]
    pub own_buckets: bool,
    /// Give the key what the policies of this user allow; see `cairn admin user`
    #[arg(long, conflicts_with_all = ["buckets", "whole_tenant", "readonly", "own_buckets", "account"])]
    pub user: Option<String>,
    /// Give the key full access to its tenant, and let it manage users, groups and policies through the IAM API
    #[arg(long, conflicts_with_all = ["buckets", "readonly", "own_buckets", "user", "prefix", "no_delete", "policy"])]
    pub manage_users: bool,
    /// When the key stops working: a duration (12h, 90d, 1y) or a date in UTC (2027-01-31, "2027-01-31 18:00")
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// Whether it may exist.
    #[command(flatten)]
    pub existing: Existing,
}

/// The permissions and the owner of a key or a role.
#[derive(Debug, Clone, Args)]
pub struct Permissions {
    /// Allow reading and writing in this bucket; repeat it for several buckets
    #[arg(long = "bucket", value_name = "BUCKET")]
    pub buckets: Vec<String>,
    /// Grant access to all current and future buckets of the tenant, and allow creating and deleting buckets
    #[arg(long, conflicts_with = "buckets")]
    pub whole_tenant: bool,
    /// Allow only reading and listing
    #[arg(long = "read-only")]
    pub readonly: bool,
    /// Allow only objects whose keys start with this text, such as photos/, and listings under it
    #[arg(long)]
    pub prefix: Option<String>,
    /// Forbid deleting objects and changing buckets, and overwriting objects unless versioning is enabled
    #[arg(long)]
    pub no_delete: bool,
    /// With --no-delete, still allow deleting objects under this prefix, such as restic's locks/
    #[arg(long, value_name = "PREFIX", requires = "no_delete")]
    pub allow_delete: Option<String>,
    /// An IAM policy (JSON) that must also allow each request; it never adds permissions
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// The tenant in which bucket names are resolved [default: the default tenant]
    #[arg(long)]
    pub tenant: Option<String>,
    /// The account to act for, by ID or name [default: the owner of the first bucket, or the tenant's account "root"]
    #[arg(long)]
    pub account: Option<String>,
    /// A note that the `list` command shows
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
        formatter.write_str("SecretArgument(…)")
    }
}

impl SecretArgument {
    /// Returns the argument, or for `-` the first line of `input` that is neither blank nor a comment.
    fn read(self, input: impl Read) -> ClientResult<Secret> {
        if self.0 != "-" {
            return Ok(Secret(self.0));
        }
        let unreadable = |cause: Cause| Failure::invalid(format!("the secret on standard input {cause}"));
        let mut input = io::BufReader::new(input.take(SECRET_BYTES_MAX));
        let mut bytes = Zeroizing::new(Vec::new());
        // A terminal sends no end of file after the secret, so this reads one line at a time.
        loop {
            let is_end = input.read_until(b'\n', &mut bytes).map_err(|error| unreadable(error.into()))? == 0;
            let text = match decode(&bytes) {
                // A line of UTF-16 can end in the middle of a character.
                Err(_) if !is_end => continue,
                text => text.map_err(unreadable)?,
            };
            // A secret can start with `#`, but has no white space.
            let is_comment = |line: &str| line == "#" || line.starts_with('#') && line.contains(char::is_whitespace);
            match text.lines().map(str::trim).find(|line| !line.is_empty() && !is_comment(line)) {
                Some(line) => return Ok(Secret(before_comment(line).to_owned())),
                None if is_end => return Err(Failure::invalid("there is no secret on standard input")),
                None => {}
            }
        }
    }
}

/// One grant for each of `buckets`, or a grant on the whole tenant if `buckets` is empty.
fn grants(buckets: &[String], readonly: bool) -> Vec<Grant> {
    let access = |full| if readonly { Access::Read } else { full };
    if buckets.is_empty() {
        return vec![Grant { scope: Scope::Tenant, bucket: None, access: access(Access::Administer) }];
    }
    let grant = |name| Grant { scope: Scope::Bucket, bucket: Some(name), access: access(Access::Write) };
    buckets.iter().cloned().map(grant).collect()
}

impl Permissions {
    pub(super) fn grants(&self) -> Vec<Grant> {
        grants(&self.buckets, self.readonly)
    }

    pub(super) fn scope(&self) -> ClientResult<KeyScope> {
        let policy = self.policy.as_deref().map(read_document).transpose();
        let policy = policy.map_err(|error| Failure::invalid(format!("--policy: {}", error.message)))?;
        let policy = policy.map(|text| text.trim().to_owned());
        Ok(KeyScope { prefix: self.prefix.clone(), no_delete: self.no_delete, allow_delete: self.allow_delete.clone(), policy })
    }
}

impl KeyOptions {
    fn key(self, root: bool, credentials: Option<Credentials>) -> ClientResult<NewKey> {
        let Self { permissions, own_buckets, user, manage_users, expires, existing } = self;
        let grants = if root {
            vec![Grant { scope: Scope::Store, bucket: None, access: Access::Administer }]
        } else if own_buckets || user.is_some() {
            Vec::new()
        } else {
            permissions.grants()
        };
        let scope = permissions.scope()?;
        let Permissions { tenant, account, description, .. } = permissions;
        Ok(NewKey {
            managed_by: None,
            grants,
            user,
            manage_users,
            own_buckets,
            scope,
            expires,
            tenant,
            account,
            description,
            credentials,
            if_missing: existing.is_ignored,
        })
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: KeyCommand) -> ClientResult<()> {
    match command {
        KeyCommand::Create { options, root, rotation } => {
            if let Some((id, overlap)) = rotation.requested() {
                return rotation::run(client, output, &id, overlap, options).await;
            }
            create(client, output, options, root).await
        }
        KeyCommand::Import { options, access_key_id, secret_access_key } => {
            import(client, output, options, access_key_id, secret_access_key).await
        }
        KeyCommand::List { tenant, account, bucket, user } => {
            let is_of_bucket = bucket.is_some();
            let filter = KeyFilter { tenant, account, reaches: bucket.clone(), user, ..KeyFilter::default() };
            let keys = client.list(endpoints::ListKeys(filter.clone())).await?;
            if !is_of_bucket {
                return output.verbatim_list(keys, render::keys);
            }
            let named = client.list(endpoints::ListKeys(KeyFilter { bucket, reaches: None, ..filter })).await?;
            Reaching::new(named, keys, |key| &key.access_key_id).print(output, "Keys", render::keys)
        }
        KeyCommand::Show { key, document } => show(client, output, key, document).await,
        KeyCommand::Narrow { key, buckets, whole_tenant: _, readonly } => {
            let narrowed = NarrowKey { grants: grants(&buckets, readonly) };
            let key = client.call(endpoints::NarrowKey(key.id.clone(), key.owner(), narrowed)).await?;
            output.result(&key, || format!("{}\n", render::key_sentence(&key)))
        }
        KeyCommand::Disable(key) => set_state(client, output, key, false).await,
        KeyCommand::Enable(key) => set_state(client, output, key, true).await,
        KeyCommand::Delete(key) => revoke(client, output, key).await,
    }
}

async fn create(client: &Client, output: Output, options: KeyOptions, root: bool) -> ClientResult<()> {
    let existing = options.existing;
    let request = options.key(root, None)?;
    let Some(made) = existing.accept(client.call(endpoints::CreateKey(request.clone())).await)? else {
        let key = find_existing(client, request).await?;
        // The message goes to standard error, because a script may append standard output to a file of credentials.
        output.remark(&format!("{} It already exists, so its secret is not shown.", render::key_sentence(&key)));
        return output.verbatim(&key, String::new);
    };
    output.remark(&format!("{} Its secret is shown only this once:", render::key_sentence(&made.key)));
    output.result(&made, || render::credentials(&made))
}

async fn import(
    client: &Client,
    output: Output,
    options: KeyOptions,
    access_key_id: String,
    secret_access_key: SecretArgument,
) -> ClientResult<()> {
    let secret_access_key = secret_access_key.read(io::stdin())?;
    let credentials = Credentials { access_key_id, secret_access_key };
    let existing = options.existing;
    let request = options.key(false, Some(credentials))?;
    let Some(made) = existing.accept(client.call(endpoints::CreateKey(request.clone())).await)? else {
        let key = find_existing(client, request).await?;
        return Found::new("key", &key.access_key_id).print(output, &key);
    };
    output.result(&made, || format!("Imported. {}\n", render::key_sentence(&made.key)))
}

async fn revoke(client: &Client, output: Output, key: KeyArguments) -> ClientResult<()> {
    let owner = key.owner();
    let access_key_id = key.id;
    let done = client.call(endpoints::RevokeKey(access_key_id.clone(), owner.clone())).await?;
    warn_of_created_keys(client, output, &access_key_id, owner.tenant).await;
    output.result(&done, || format!("Revoked the key {access_key_id}.\n"))
}

/// Names the keys that an ended key has created, because they keep working. The key has ended even if they cannot be listed.
async fn warn_of_created_keys(client: &Client, output: Output, id: &str, tenant: Option<String>) {
    let filter = KeyFilter { tenant, created_by_key: Some(id.to_owned()), ..KeyFilter::default() };
    let warning = match client.list(endpoints::ListKeys(filter)).await {
        Ok(keys) => render::created_keys(id, &keys),
        Err(failure) => {
            Some(format!("It is unknown which keys {id} has created ({}). See `cairn admin key list`.", failure.message))
        }
    };
    output.warnings(warning.as_slice());
}

/// Returns the existing key for which the gateway has refused this request with `Exists`. An imported key is found by its ID, and
/// any other key by its description.
async fn find_existing(client: &Client, NewKey { tenant, description, credentials, .. }: NewKey) -> ClientResult<Key> {
    let id = credentials.map(|given| given.access_key_id.trim().to_owned());
    let description = if id.is_none() { description } else { None };
    let filter = KeyFilter { tenant, description: description.clone(), ..KeyFilter::default() };
    let mut keys = client.list(endpoints::ListKeys(filter)).await?;
    keys.retain(|key| Some(&key.access_key_id) == id.as_ref() || Some(&key.description) == description.as_ref());
    // Without a tenant, a store administrator gets the keys of all tenants. Prefer the default tenant's keys, then the newest.
    let newest = keys.into_iter().max_by_key(|key| (key.tenant == DEFAULT_TENANT, key.created.clone()));
    newest.ok_or_else(|| not_found("key", &id.or(description).unwrap_or_default()))
}

async fn show(client: &Client, output: Output, KeyArguments { id, tenant }: KeyArguments, only_policy: bool) -> ClientResult<()> {
    let keys = client.list(endpoints::ListKeys(KeyFilter { tenant, ..KeyFilter::default() })).await?;
    let key = keys.iter().find(|key| key.access_key_id == id.trim()).ok_or_else(|| not_found("key", &id))?;
    if only_policy {
        return print_policy(output, key.scope.policy.as_deref(), "key");
    }
    let mut facts = Facts::default();
    facts
        .add("Access key ID", &key.access_key_id)
        .add("State", state(key))
        .add("Access", render::permissions_of(key, usize::MAX));
    if let Some(user) = &key.user {
        facts.fetched("User", super::entity::describe_user(client, &key.tenant, user).await, String::clone);
    }
    facts.fetched("Tenant", client.call(endpoints::GetTenantLimits(key.tenant.clone())).await, limits::inherited);
    facts
        .add("Account", &key.account)
        .optional("Person", key.person.as_ref())
        .time("Created", Some(&key.created), "")
        .optional("Created by", key.created_by.as_ref())
        .time("Expires", key.expires.as_deref(), if key.sign_on_deadline.is_some() { "without a sign-in" } else { "never" })
        .optional("Sign-in due", key.sign_on_deadline.as_ref().map(|time| format!("{} UTC", crate::render::minute(time))))
        .time("Last used", key.last_used.as_deref(), "not recorded")
        .add("Note", &key.description)
        .optional("Policy", key.scope.policy.as_ref());
    output.verbatim(key, || facts.text())
}

fn state(key: &Key) -> &'static str {
    if !key.enabled {
        "disabled"
    } else if key.user_disabled {
        "enabled, but its user is disabled"
    } else {
        "enabled"
    }
}

async fn set_state(client: &Client, output: Output, key: KeyArguments, enabled: bool) -> ClientResult<()> {
    let key = client.call(endpoints::SetKeyState(key.id.clone(), key.owner(), KeyState { enabled })).await?;
    if !enabled {
        warn_of_created_keys(client, output, &key.access_key_id, Some(key.tenant.clone())).await;
    }
    let state = state(&key);
    output.result(&key, || format!("The key {} is {state}.\n", key.access_key_id))
}

#[cfg(test)]
mod tests;
