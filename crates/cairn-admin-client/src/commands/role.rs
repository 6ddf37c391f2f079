//! `cairn admin role`.

use cairn_admin_api::{Failure, InTenant, KeyScope, NewRole, Role, RoleFilter, endpoints};
use clap::{ArgGroup, Args, Subcommand};

use super::existing::{Existing, Found, has_policy};
use super::key::Permissions;
use super::key::reaching::Reaching;
use super::{account, limits, not_found, print_policy};
use crate::output::Output;
use crate::render::facts::Facts;
use crate::{Client, ClientResult, render};

/// The subcommands of `cairn admin role`.
#[derive(Debug, Clone, Subcommand)]
pub enum RoleCommand {
    /// Create a role that workloads assume with an OpenID Connect token, and print its ARN
    #[command(group = ArgGroup::new("opens").required(true).args(["buckets", "whole_tenant"]))]
    Create(Box<RoleOptions>),
    /// List roles and their permissions
    List {
        /// List only this tenant's roles
        #[arg(long)]
        tenant: Option<String>,
        /// List only the roles that reach this bucket, in --tenant or the default tenant
        #[arg(long)]
        bucket: Option<String>,
    },
    /// Show a role with the tokens that it trusts and all that limits it
    Show {
        /// The role's name
        name: String,
        /// The tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
        /// Print only its policy, in the form that --policy takes
        #[arg(long)]
        document: bool,
    },
    /// Delete a role; its temporary credentials stop working within a second
    Delete {
        /// The role's name
        name: String,
        /// The role's tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
    },
}

/// A new role.
#[derive(Debug, Clone, Args)]
pub struct RoleOptions {
    /// The role's name, unique in its tenant
    pub name: String,
    /// The token's "sub" claim, such as system:serviceaccount:NAMESPACE:NAME; repeat it for several workloads
    #[arg(long = "subject", value_name = "SUBJECT", required = true)]
    pub subjects: Vec<String>,
    /// The token's issuer, which the gateway must trust [default: the only one that it trusts]
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    /// Another claim that the token must have, by name or JSON pointer; repeat it for several claims
    #[arg(long = "claim", value_name = "NAME=VALUE", value_parser = parse_claim)]
    pub claims: Vec<(String, String)>,
    /// What the role may access.
    #[command(flatten)]
    pub permissions: Permissions,
    /// Whether it may exist.
    #[command(flatten)]
    pub existing: Existing,
}

fn parse_claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as environment=production")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl RoleOptions {
    fn role(self) -> ClientResult<NewRole> {
        let Self { name, subjects, issuer, claims: given, permissions, .. } = self;
        let count = given.len();
        let claims: std::collections::BTreeMap<_, _> = given.into_iter().collect();
        if claims.len() < count {
            return Err(Failure::invalid("--claim names a claim twice; a role requires one value for each"));
        }
        let grants = permissions.grants();
        let scope = permissions.scope()?;
        let Permissions { tenant, account, description, .. } = permissions;
        Ok(NewRole { name, tenant, account, description, managed_by: None, issuer, subjects, claims, grants, scope })
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: RoleCommand) -> ClientResult<()> {
    match command {
        RoleCommand::Create(options) => {
            let existing = options.existing;
            let request = options.role()?;
            let role = match existing.accept(client.call(endpoints::CreateRole(request.clone())).await)? {
                Some(made) => made,
                None => reuse(client, request).await?,
            };
            output.remark(&format!("{} Set AWS_ROLE_ARN to:", render::role_sentence(&role)));
            output.result(&role, || format!("{}\n", role.arn))
        }
        RoleCommand::List { tenant, bucket } => {
            let list = async |filter| {
                let mut items = client.list(endpoints::ListRoles(filter)).await?;
                items.sort_by(|one: &Role, other| one.arn.cmp(&other.arn));
                ClientResult::Ok(items)
            };
            let roles = list(RoleFilter { tenant: tenant.clone(), reaches: bucket.clone(), ..RoleFilter::default() }).await?;
            if bucket.is_none() {
                return output.verbatim_list(roles, render::roles);
            }
            let named = list(RoleFilter { tenant, bucket, ..RoleFilter::default() }).await?;
            Reaching::new(named, roles, |role| &role.id).print(output, "Roles", render::roles)
        }
        RoleCommand::Show { name, tenant, document: true } => {
            print_policy(output, find(client, &name, tenant).await?.scope.policy.as_deref(), "role")
        }
        RoleCommand::Show { name, tenant, .. } => show(client, output, &find(client, &name, tenant).await?).await,
        RoleCommand::Delete { name, tenant } => {
            let done = client.call(endpoints::DeleteRole(name.clone(), InTenant { tenant })).await?;
            output.result(&done, || format!("Deleted the role {name}.\n"))
        }
    }
}

async fn find(client: &Client, name: &str, tenant: Option<String>) -> ClientResult<Role> {
    let tenant = tenant.or_else(|| Some(super::DEFAULT_TENANT.to_owned()));
    let roles = client.list(endpoints::ListRoles(RoleFilter { tenant, ..RoleFilter::default() })).await?;
    roles.into_iter().find(|role| role.name == name || role.arn == name).ok_or_else(|| not_found("role", name))
}

/// Returns the existing role, if it trusts the same tokens and gives the same access.
async fn reuse(client: &Client, wanted: NewRole) -> ClientResult<Role> {
    let role = find(client, &wanted.name, wanted.tenant.clone()).await?;
    let difference = if !trusts_same_tokens(&wanted, &role) {
        "trusts other tokens"
    } else if !has_same_permissions(&wanted, &role) {
        "has other permissions"
    } else if let Some(named) = &wanted.account
        && !account::has_id(client, &role.tenant, named, &role.account_id).await?
    {
        "has another account"
    } else {
        return Ok(role);
    };
    let advice = format!("To change it, run `cairn admin role delete {}` first.", role.name);
    Err(Found::new("role", &role.name).conflict(difference, &advice))
}

fn trusts_same_tokens(wanted: &NewRole, role: &Role) -> bool {
    if let Some(issuer) = &wanted.issuer
        && issuer.trim().trim_end_matches('/') != role.issuer.trim_end_matches('/')
    {
        return false;
    }
    is_same_set(&wanted.subjects, &role.subjects) && wanted.claims == role.claims
}

fn has_same_permissions(wanted: &NewRole, role: &Role) -> bool {
    let without_policy = |scope: &KeyScope| KeyScope { policy: None, ..scope.clone() };
    is_same_set(&wanted.grants, &role.grants)
        && without_policy(&wanted.scope) == without_policy(&role.scope)
        && has_policy(wanted.scope.policy.as_deref(), role.scope.policy.as_deref())
}

fn is_same_set<T: PartialEq>(one: &[T], other: &[T]) -> bool {
    one.iter().all(|item| other.contains(item)) && other.iter().all(|item| one.contains(item))
}

async fn show(client: &Client, output: Output, role: &Role) -> ClientResult<()> {
    let claims: Vec<_> = role.claims.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let mut facts = Facts::default();
    facts.add("ARN", &role.arn).add("Access", render::permissions(&role.grants, "nothing", &role.scope, usize::MAX));
    facts.fetched("Tenant", client.call(endpoints::GetTenantLimits(role.tenant.clone())).await, limits::inherited);
    facts
        .add("Account", &role.account)
        .add("Issuer", &role.issuer)
        .add("Subjects", role.subjects.join("\n"))
        .add("Claims", claims.join("\n"))
        .time("Created", Some(&role.created), "")
        .time("Last used", role.last_used.as_deref(), "not recorded")
        .add("Note", &role.description)
        .optional("Policy", role.scope.policy.as_ref());
    output.verbatim(role, || facts.text())
}
