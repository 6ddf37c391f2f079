//! `cairn admin person`.

use std::fmt::Write as _;

use cairn_admin_api::{Access, KeyFilter, Person, PersonScope, RemovedPerson, TenantFilter, endpoints};
use clap::Subcommand;

use crate::output::Output;
use crate::render::{self, row, table_of};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin person`.
#[derive(Debug, Clone, Subcommand)]
pub enum PersonCommand {
    /// List the people who have used single sign-on, with their role and last sign-on
    List {
        /// List only this tenant's people
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show a person's roles and own keys
    Show {
        /// The person's ID or name
        id: String,
        /// Only this tenant [default: all tenants]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// End a person's sessions, revoke their own keys, and show the keys that they made for others
    ///
    /// Remove their role at the identity provider first, or they can sign on again.
    Delete {
        /// The person's ID, or their name if it is unique
        id: String,
        /// Remove them only from this tenant [default: from all tenants and the store]
        #[arg(long)]
        tenant: Option<String>,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: PersonCommand) -> ClientResult<()> {
    match command {
        PersonCommand::List { tenant } => {
            let mut people = client.list(endpoints::ListPeople(TenantFilter::of(tenant))).await?;
            people.sort_by(|one, other| (&one.tenant, &one.id).cmp(&(&other.tenant, &other.id)));
            output.list(people, table)
        }
        PersonCommand::Show { id, tenant } => {
            let mut roles = client.list(endpoints::ListPeople(TenantFilter::of(tenant.clone()))).await?;
            // A person's ID is `NAME~HASH`, and the argument can be the whole ID or only the name.
            roles.retain(|person| person.id == id || person.id.rsplit_once('~').is_some_and(|(name, _)| name == id));
            if roles.is_empty() {
                return Err(super::not_found("person", &id));
            }
            let mut keys = client.list(endpoints::ListKeys(KeyFilter { tenant, ..KeyFilter::default() })).await?;
            keys.retain(|key| roles.iter().any(|person| key.person.as_ref() == Some(&person.id)));
            output.result(&serde_json::json!({ "roles": roles, "keys": keys }), || {
                format!("{}\n{}", table(&roles), render::keys(&keys))
            })
        }
        PersonCommand::Delete { id, tenant } => {
            let removed = client.call(endpoints::RemovePerson(id, PersonScope { tenant })).await?;
            output.result(&removed, || report(&removed))
        }
    }
}

/// The person's role, as the roles file spells it.
pub fn role(person: &Person) -> &'static str {
    match person.access {
        _ if person.store_administrator => "store-admin",
        Some(Access::Administer) => "tenant-admin",
        Some(Access::Write) => "read-write",
        Some(Access::Read) => "read-only",
        None => "none",
    }
}

fn table(people: &[Person]) -> String {
    table_of(people, "No person has signed on.\n", ["PERSON", "TENANT", "ROLE", "LAST SIGN-ON (UTC)"], |person| {
        let last = person.last_sign_on.as_deref().map_or_else(|| "unknown".to_owned(), render::minute);
        row([&person.id, person.tenant.as_deref().unwrap_or("*"), role(person), &last])
    })
}

fn report(removed: &RemovedPerson) -> String {
    let keys = render::count(removed.revoked.len() as u64, "key", "keys");
    let mut text = format!("Removed {}. Their sessions have ended, and Cairn has revoked {keys}.\n", removed.id);
    for (keys, sentence) in [
        (&removed.made_for_others, "They made these keys for others, and may know the secrets. Replace those that matter:"),
        (&removed.of_unknown_creator, "These keys of their account have no recorded creator. Revoke those that are theirs:"),
    ] {
        if !keys.is_empty() {
            let _ = write!(text, "\n{sentence}\n{}", render::keys(keys));
        }
    }
    text
}
