//! `cairn admin user`, `group` and `policy`.

use std::fmt::Write as _;
use std::path::PathBuf;

use cairn_admin_api::{BucketFilter, Entity, EntityChange, EntityRemoval, Failure, FailureCode, InTenant, endpoints};
use cairn_config::command::option;
use clap::{Args, Subcommand};

use super::existing::{Existing, Found, has_policy};
use super::{file_argument, read_document};
use crate::arguments::{CHANGES, OrNone, changes, file, or_none};
use crate::output::Output;
use crate::render::{printable, row, table_of};
use crate::{Client, ClientResult};

/// A subcommand, and the tenant that it applies to.
#[derive(Debug, Clone, Args)]
pub struct InOneTenant<Command: Subcommand> {
    #[command(subcommand)]
    command: Command,
    /// The tenant [default: the default tenant]
    #[arg(long, global = true)]
    tenant: Option<String>,
}

/// The subcommands of `cairn admin user`.
#[derive(Debug, Clone, Subcommand)]
pub enum UserCommand {
    /// Create a user; `cairn admin key create --user NAME` then gives it a key
    Create {
        /// The user's name
        name: String,
        /// Add the user to this group; repeat it for several groups
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Attach the managed policy of this name; repeat it for several policies
        #[arg(long, value_name = "POLICY")]
        attach: Vec<String>,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// Change a user's name, groups or policies, and keep the rest
    #[command(group = changes())]
    Set {
        /// The user's name
        name: String,
        /// Rename the user; bucket policies that have the old name keep applying to it
        #[arg(long = "name", value_name = "NAME", group = CHANGES)]
        new_name: Option<String>,
        /// Add the user to this group; can be repeated
        #[arg(long = "group", value_name = "GROUP", group = CHANGES)]
        join: Vec<String>,
        /// Remove the user from this group; can be repeated
        #[arg(long = "remove-group", value_name = "GROUP", group = CHANGES)]
        leave: Vec<String>,
        /// Its policies.
        #[command(flatten)]
        policies: PolicyOptions,
    },
    /// Stop all keys and temporary credentials of a user within a second
    Disable {
        /// The user's name
        name: String,
    },
    /// Let a disabled user's keys work again
    Enable {
        /// The user's name
        name: String,
    },
    /// Delete a user, with its inline policies and memberships
    Delete {
        /// The user's name
        name: String,
        /// Revoke the user's keys too
        #[arg(long)]
        with_keys: bool,
    },
    #[command(flatten)]
    #[expect(missing_docs, reason = "its variants have the help texts")]
    Shared(HolderCommand),
}

/// The subcommands of `cairn admin group`.
#[derive(Debug, Clone, Subcommand)]
pub enum GroupCommand {
    /// Create a group
    Create {
        /// The group's name
        name: String,
        /// Attach the managed policy of this name; repeat it for several policies
        #[arg(long, value_name = "POLICY")]
        attach: Vec<String>,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// Change a group's users or policies, and keep the rest
    #[command(group = changes())]
    Set {
        /// The group's name
        name: String,
        /// Add this user; can be repeated
        #[arg(long = "user", value_name = "USER", group = CHANGES)]
        join: Vec<String>,
        /// Remove this user; can be repeated
        #[arg(long = "remove-user", value_name = "USER", group = CHANGES)]
        leave: Vec<String>,
        /// Its policies.
        #[command(flatten)]
        policies: PolicyOptions,
    },
    /// Delete a group that has no users
    Delete {
        /// The group's name
        name: String,
    },
    #[command(flatten)]
    #[expect(missing_docs, reason = "its variants have the help texts")]
    Shared(HolderCommand),
}

/// Changes the policies of a user or a group.
#[derive(Debug, Clone, Args)]
pub struct PolicyOptions {
    /// Attach this managed policy, from `cairn admin policy list`; can be repeated
    #[arg(long = "attach", value_name = "POLICY", group = CHANGES)]
    attach: Vec<String>,
    /// Detach this managed policy; can be repeated
    #[arg(long = "detach", value_name = "POLICY", group = CHANGES)]
    detach: Vec<String>,
    /// Add or replace an inline policy (JSON), or delete it with NAME=none; can be repeated
    #[arg(long, value_name = "NAME=FILE", group = CHANGES, value_parser = parse_inline)]
    inline: Vec<(String, OrNone<PathBuf>)>,
}

fn parse_inline(text: &str) -> Result<(String, OrNone<PathBuf>), String> {
    // A policy's name can contain `=`.
    let (name, path) = text.rsplit_once('=').ok_or("expected NAME=FILE, such as uploads=policy.json, or NAME=none")?;
    Ok((name.to_owned(), or_none(file)(path)?))
}

impl PolicyOptions {
    fn change(self) -> ClientResult<EntityChange> {
        let mut change = EntityChange { attach: self.attach, detach: self.detach, ..EntityChange::default() };
        for (name, OrNone(path)) in self.inline {
            change.inline.insert(name, path.as_deref().map(read_document).transpose()?);
        }
        Ok(change)
    }
}

/// The subcommands that users and groups share.
#[derive(Debug, Clone, Subcommand)]
pub enum HolderCommand {
    /// List them, with their policies
    List,
    /// Show one, with the texts of its inline policies
    Show {
        /// Its name
        name: String,
        /// Print only the inline policy of this name, in the form that `set --inline` takes
        #[arg(long, value_name = "POLICY")]
        document: Option<String>,
    },
}

/// The subcommands of `cairn admin policy`.
#[derive(Debug, Clone, Subcommand)]
pub enum PolicyCommand {
    /// Create a managed policy, which users and groups can have attached
    Create {
        /// The policy's name
        name: String,
        /// The policy (JSON); - is standard input
        file: PathBuf,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// Replace a policy's text within a second; five versions are kept, among them the one that it replaces
    Set {
        /// The policy's name
        name: String,
        /// The policy (JSON); - is standard input
        #[arg(required_unless_present = "default_version")]
        file: Option<PathBuf>,
        /// Put this earlier version into effect instead, such as v1
        #[arg(long, value_name = "VERSION", conflicts_with = "file")]
        default_version: Option<String>,
    },
    /// List the managed policies
    List,
    /// Show a policy's text, its versions and who has it attached
    Show {
        /// The policy's name
        name: String,
        /// Print only the text, in the form that `set` takes
        #[arg(long)]
        document: bool,
        /// With --document, this version, such as v1 [default: the one in effect]
        #[arg(long, value_name = "VERSION", requires = "document")]
        version_id: Option<String>,
    },
    /// Delete a policy that is not attached
    Delete {
        /// The policy's name
        name: String,
    },
}

/// A kind of entity: user, group or policy. `path` names the kind in the admin API's URLs, and `noun` names it in messages.
#[derive(Clone, Copy, PartialEq)]
struct Kind {
    path: &'static str,
    noun: &'static str,
}

const USER: Kind = Kind { path: "users", noun: "user" };
const GROUP: Kind = Kind { path: "groups", noun: "group" };
const POLICY: Kind = Kind { path: "policies", noun: "policy" };

enum Request {
    List,
    Show(String),
    ShowInline { name: String, policy: String },
    Create(Creation),
    Change(String, EntityChange),
    Delete { name: String, with_keys: bool },
}

struct Creation {
    change: EntityChange,
    existing: Existing,
    /// The source of a managed policy's text.
    file: Option<PathBuf>,
}

impl HolderCommand {
    fn request(self) -> Request {
        match self {
            Self::List => Request::List,
            Self::Show { name, document: None } => Request::Show(name),
            Self::Show { name, document: Some(policy) } => Request::ShowInline { name, policy },
        }
    }
}

/// Runs `cairn admin user`.
pub async fn user(client: &Client, output: Output, arguments: InOneTenant<UserCommand>) -> ClientResult<()> {
    let none = EntityChange::default();
    let request = match arguments.command {
        UserCommand::Create { name, groups, attach, existing } => Request::Create(Creation {
            change: EntityChange { name: Some(name), join: groups, attach, ..none },
            existing,
            file: None,
        }),
        UserCommand::Set { name, new_name, join, leave, policies } => {
            Request::Change(name, EntityChange { name: new_name, join, leave, ..policies.change()? })
        }
        UserCommand::Disable { name } => Request::Change(name, EntityChange { enabled: Some(false), ..none }),
        UserCommand::Enable { name } => Request::Change(name, EntityChange { enabled: Some(true), ..none }),
        UserCommand::Delete { name, with_keys } => Request::Delete { name, with_keys },
        UserCommand::Shared(command) => command.request(),
    };
    send(client, output, arguments.tenant, USER, request).await
}

/// Runs `cairn admin group`.
pub async fn group(client: &Client, output: Output, arguments: InOneTenant<GroupCommand>) -> ClientResult<()> {
    let none = EntityChange::default();
    let request = match arguments.command {
        GroupCommand::Create { name, attach, existing } => {
            Request::Create(Creation { change: EntityChange { name: Some(name), attach, ..none }, existing, file: None })
        }
        GroupCommand::Set { name, join, leave, policies } => {
            change_group(client, InTenant { tenant: arguments.tenant.clone() }, &name, &leave, policies.change()?, &join).await?;
            Request::Show(name)
        }
        GroupCommand::Delete { name } => Request::Delete { name, with_keys: false },
        GroupCommand::Shared(command) => command.request(),
    };
    send(client, output, arguments.tenant, GROUP, request).await
}

/// One request of `cairn admin group set`, which changes the group or one of its users.
struct GroupStep<'a> {
    kind: Kind,
    name: &'a str,
    change: EntityChange,
}

/// Changes a group's members and policies. The admin API treats a membership as a change to the user, so this takes several
/// requests. All of them are validated first, so that a mistake in one changes nothing.
///
/// Users leave first, then the policies change, and then users join. A user who leaves therefore never has the new policies, and
/// a user who joins never has the old ones.
async fn change_group(
    client: &Client,
    tenant: InTenant,
    name: &str,
    leaving: &[String],
    policies: EntityChange,
    joining: &[String],
) -> ClientResult<()> {
    // Fail early if one of the users does not exist.
    for user in leaving.iter().chain(joining) {
        client.call(endpoints::GetEntity(USER.path.to_owned(), user.clone(), tenant.clone())).await?;
    }
    let mut requested = Vec::new();
    for user in leaving {
        let change = EntityChange { leave: vec![name.to_owned()], ..EntityChange::default() };
        requested.push(GroupStep { kind: USER, name: user, change });
    }
    if policies != EntityChange::default() {
        requested.push(GroupStep { kind: GROUP, name, change: policies });
    }
    for user in joining {
        let change = EntityChange { join: vec![name.to_owned()], ..EntityChange::default() };
        requested.push(GroupStep { kind: USER, name: user, change });
    }

    let mut validated: Vec<GroupStep<'_>> = Vec::new();
    for step in requested {
        // A user who is named twice can leave only once.
        let is_repeated =
            validated.iter().any(|earlier| earlier.name.eq_ignore_ascii_case(step.name) && earlier.change == step.change);
        if is_repeated {
            continue;
        }
        let request =
            endpoints::CheckEntityChange(step.kind.path.to_owned(), step.name.to_owned(), tenant.clone(), step.change.clone());
        client.call(request).await?;
        validated.push(step);
    }

    let mut steps = super::Steps::default();
    for GroupStep { kind, name, change } in validated {
        let request = endpoints::ChangeEntity(kind.path.to_owned(), name.to_owned(), tenant.clone(), change);
        steps.record(&format!("the {} {name}", kind.noun), client.call(request).await)?;
    }
    Ok(())
}

/// A user's state, groups and policies.
pub(super) async fn describe_user(client: &Client, tenant: &str, name: &str) -> ClientResult<String> {
    let request = endpoints::GetEntity(USER.path.to_owned(), name.to_owned(), InTenant { tenant: Some(tenant.to_owned()) });
    Ok(sentence(USER, &client.call(request).await?))
}

/// Runs `cairn admin policy`.
pub async fn policy(client: &Client, output: Output, arguments: InOneTenant<PolicyCommand>) -> ClientResult<()> {
    let none = EntityChange::default();
    let request = match arguments.command {
        PolicyCommand::Create { name, file, existing } => {
            let change = EntityChange { name: Some(name), document: Some(read_document(&file)?), ..none };
            Request::Create(Creation { change, existing, file: Some(file) })
        }
        PolicyCommand::Set { name, file, default_version } => {
            let document = file.as_deref().map(read_document).transpose()?;
            Request::Change(name, EntityChange { document, default_version, ..none })
        }
        PolicyCommand::List => Request::List,
        PolicyCommand::Show { name, document: false, .. } => Request::Show(name),
        PolicyCommand::Show { name, version_id, .. } => {
            let policy =
                client.call(endpoints::GetEntity(POLICY.path.to_owned(), name, InTenant { tenant: arguments.tenant })).await?;
            let wanted = version_id.as_deref().unwrap_or_else(|| default_version(&policy));
            let version = policy.documents.iter().find(|version| version.name.eq_ignore_ascii_case(wanted)).ok_or_else(|| {
                Failure::new(
                    FailureCode::NotFound,
                    format!("the policy has no version {wanted}; see `cairn admin policy show {}`", policy.name),
                )
            })?;
            return output.document(version, version.text.as_deref());
        }
        PolicyCommand::Delete { name } => Request::Delete { name, with_keys: false },
    };
    send(client, output, arguments.tenant, POLICY, request).await
}

async fn send(client: &Client, output: Output, tenant: Option<String>, kind: Kind, request: Request) -> ClientResult<()> {
    let path = kind.path.to_owned();
    let noun = kind.noun;
    match request {
        Request::List => {
            let all = client.list(endpoints::ListEntities(path, BucketFilter::of(tenant.clone()))).await?;
            output.tenant_list(tenant.as_deref(), kind.path, all, |all| table(kind, all))
        }
        Request::Delete { name, with_keys } => {
            let removal = EntityRemoval { tenant, with_keys: with_keys.then(|| "true".to_owned()) };
            let done = client.call(endpoints::DeleteEntity(path, name.clone(), removal)).await?;
            let keys = if with_keys { ", and revoked its keys" } else { "" };
            output.result(&done, || format!("Deleted the {noun} {name}{keys}.\n"))
        }
        Request::Show(name) => {
            let entity = client.call(endpoints::GetEntity(path, name, InTenant { tenant })).await?;
            output.result(&entity, || details(kind, &entity))
        }
        Request::ShowInline { name, policy } => {
            let entity = client.call(endpoints::GetEntity(path, name, InTenant { tenant })).await?;
            let Some(inline) = entity.documents.iter().find(|inline| inline.name.eq_ignore_ascii_case(&policy)) else {
                let message =
                    format!("the {noun} has no inline policy {policy:?}; see `cairn admin {noun} show {}`", entity.name);
                return Err(Failure::new(FailureCode::NotFound, message));
            };
            output.document(inline, inline.text.as_deref())
        }
        Request::Create(creation) => {
            let tenant = InTenant { tenant };
            let request = endpoints::CreateEntity(path, tenant.clone(), creation.change.clone());
            let Some(entity) = creation.existing.accept(client.call(request).await)? else {
                return reuse(client, output, tenant, kind, creation).await;
            };
            output.result(&entity, || format!("Created the {noun} {}.\n{}", entity.name, sentence(kind, &entity)))
        }
        Request::Change(name, change) => {
            let entity = client.call(endpoints::ChangeEntity(path, name, InTenant { tenant }, change)).await?;
            output.result(&entity, || sentence(kind, &entity))
        }
    }
}

/// Compares an existing entity with the options of `create`. Missing groups and policies are reported but not added, because an
/// administrator may have removed them on purpose.
async fn reuse(
    client: &Client,
    output: Output,
    tenant: InTenant,
    Kind { path, noun }: Kind,
    creation: Creation,
) -> ClientResult<()> {
    let EntityChange { name, join, attach, document, .. } = creation.change;
    let entity = client.call(endpoints::GetEntity(path.to_owned(), name.unwrap_or_default(), tenant)).await?;
    let mut found = Found::new(noun, &entity.name);
    if !entity.enabled {
        return Err(found.conflict("is disabled", &format!("`cairn admin user enable {}` enables it.", entity.name)));
    }
    for (name, wanted, current) in [("--group", &join, &entity.groups), ("--attach", &attach, &entity.policies)] {
        // A policy may be given by its ARN.
        for item in wanted.iter().filter_map(|item| item.rsplit('/').next()) {
            if !current.iter().any(|other| other.eq_ignore_ascii_case(item)) {
                found.differs(&option(name, item));
            }
        }
    }
    let in_effect = entity.documents.iter().find(|version| version.in_effect).and_then(|version| version.text.as_deref());
    if let Some(file) = creation.file
        && !has_policy(document.as_deref(), in_effect)
    {
        if entity.built_in {
            return Err(found.conflict("is built in", "Choose another name."));
        }
        // This is an error, because the rest of the script would attach a stored policy that may allow more than the file does.
        let advice = format!("To change it, run: cairn admin policy set {} {}", entity.name, file_argument(&file));
        return Err(found.conflict("has another text", &advice));
    }
    found.warn(output, &format!("{noun} set {}", entity.name));
    found.print(output, &entity)
}

fn joined(names: &[String], otherwise: &str) -> String {
    if names.is_empty() { otherwise.to_owned() } else { names.join(", ") }
}

/// The attached and the inline policies of a user or a group.
fn policies(entity: &Entity) -> Vec<String> {
    entity.policies.iter().cloned().chain(entity.documents.iter().map(|inline| format!("{} (inline)", inline.name))).collect()
}

fn default_version(policy: &Entity) -> &str {
    policy.documents.iter().find(|version| version.in_effect).map_or("-", |version| &version.name)
}

fn sentence(kind: Kind, entity: &Entity) -> String {
    let name = &entity.name;
    let policies = joined(&policies(entity), "none");
    let mut text = match kind {
        POLICY => format!("The policy {name} has version {} in effect.\n", default_version(entity)),
        GROUP => format!("The group {name} has these policies: {policies}.\n"),
        _ => {
            let state = if entity.enabled { "enabled" } else { "disabled" };
            let groups = joined(&entity.groups, "none");
            format!("The user {name} is {state}. Groups: {groups}. Own policies: {policies}.\n")
        }
    };
    for document in entity.documents.iter().filter(|document| document.in_effect) {
        for warning in &document.warnings {
            let _ =
                writeln!(text, "Warning about {}: {}", if kind == POLICY { name } else { &document.name }, printable(warning));
        }
    }
    text
}

fn details(kind: Kind, entity: &Entity) -> String {
    let mut text = format!("{}ARN: {}\nUsed by: {}\n", sentence(kind, entity), entity.arn, joined(&entity.used_by, "nothing"));
    if kind == POLICY {
        let versions: Vec<_> = entity.documents.iter().map(|version| version.name.clone()).collect();
        let _ = writeln!(text, "Versions: {}", versions.join(", "));
    }
    for document in entity.documents.iter().filter(|document| document.in_effect) {
        let lines: Vec<_> =
            document.text.iter().flat_map(|text| text.lines()).map(|line| printable(&line.replace('\t', "  "))).collect();
        let _ = writeln!(text, "\n{}:\n{}", document.name, lines.join("\n"));
    }
    text
}

fn table(kind: Kind, all: &[Entity]) -> String {
    let count = |entity: &Entity| entity.used_by_count.to_string();
    let own = |entity: &Entity| joined(&policies(entity), "-");
    let source = |entity: &Entity| match &entity.source {
        Some(source) => source.clone(),
        None if entity.built_in => "built in".to_owned(),
        None => "-".to_owned(),
    };
    match kind {
        POLICY => table_of(all, "No policies.\n", ["NAME", "VERSION", "ATTACHMENTS", "SOURCE"], |policy| {
            row([&policy.name, default_version(policy), &count(policy), &source(policy)])
        }),
        GROUP => table_of(all, "No groups.\n", ["NAME", "USERS", "POLICIES", "SOURCE"], |group| {
            row([&group.name, &count(group), &own(group), &source(group)])
        }),
        _ => table_of(all, "No users.\n", ["NAME", "STATE", "KEYS", "GROUPS", "POLICIES", "SOURCE"], |user| {
            let state = if user.enabled { "enabled" } else { "disabled" };
            row([&user.name, state, &count(user), &joined(&user.groups, "-"), &own(user), &source(user)])
        }),
    }
}
