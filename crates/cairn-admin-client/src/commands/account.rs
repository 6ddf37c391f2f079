//! `cairn admin account`.

use cairn_admin_api::{Account, BucketSearch, Failure, FailureCode, KeyFilter, NewAccount, TenantFilter, endpoints};
use clap::{Args, Subcommand};

use super::existing::{Existing, Found};
use super::{DEFAULT_TENANT, not_found};
use crate::output::Output;
use crate::render::facts::{Facts, names};
use crate::{Client, ClientResult, render};

/// The subcommands of `cairn admin account`.
#[derive(Debug, Clone, Subcommand)]
pub enum AccountCommand {
    /// Create an account
    Create {
        /// The account's name
        name: String,
        /// The tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// List accounts
    List {
        /// List only this tenant's accounts
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show an account with its buckets and keys
    Show(AccountArguments),
    /// Delete an account that has no buckets and no keys
    Delete(AccountArguments),
}

/// Selects an account.
#[derive(Debug, Clone, Args)]
pub struct AccountArguments {
    /// The account's name, number or ID
    name: String,
    /// The tenant [default: the default tenant for a name, and otherwise any]
    #[arg(long)]
    tenant: Option<String>,
}

impl AccountArguments {
    /// Finds the account by its ID or number in any listed tenant, or else by its name in the given or the default tenant.
    async fn find(&self, client: &Client) -> ClientResult<Account> {
        let Self { name, tenant } = self;
        let mut accounts = client.list(endpoints::ListAccounts(TenantFilter::of(tenant.clone()))).await?;
        let matches_id_or_number =
            |account: &Account| account.id.eq_ignore_ascii_case(name) || account.number == name.replace('-', "");
        if let Some(index) = accounts.iter().position(matches_id_or_number) {
            return Ok(accounts.swap_remove(index));
        }
        accounts.retain(|account| account.name == *name && (tenant.is_some() || account.tenant == DEFAULT_TENANT));
        if accounts.len() > 1 {
            let numbers = names(accounts.iter().map(|account| &account.number));
            return Err(Failure::invalid(format!("several accounts are named {name:?}; use a number: {numbers}")));
        }
        accounts.pop().ok_or_else(|| not_found("account", name))
    }
}

/// Whether the value of an `--account` option means the account with this ID.
pub(super) async fn has_id(client: &Client, tenant: &str, named: &str, id: &str) -> ClientResult<bool> {
    if named.eq_ignore_ascii_case(id) {
        return Ok(true);
    }
    let account = AccountArguments { name: named.to_owned(), tenant: Some(tenant.to_owned()) };
    match account.find(client).await {
        // `Forbidden` counts as no match too, because a tenant administrator cannot list accounts.
        Err(failure) if matches!(failure.code, FailureCode::NotFound | FailureCode::Forbidden) => Ok(false),
        outcome => Ok(outcome?.id == id),
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: AccountCommand) -> ClientResult<()> {
    match command {
        AccountCommand::Create { name, tenant, existing } => {
            let request = NewAccount { name: name.clone(), tenant: tenant.clone() };
            let Some(made) = existing.accept(client.call(endpoints::CreateAccount(request)).await)? else {
                let account = AccountArguments { name, tenant }.find(client).await?;
                return Found::new("account", &account.name).print(output, &account);
            };
            output.result(&made, || {
                let Account { name, tenant, number, id, .. } = &made;
                format!("Created the account {name} in the tenant {tenant}. Its number is {number}, and its ID is\n{id}\n")
            })
        }
        AccountCommand::List { tenant } => {
            output.list(client.list(endpoints::ListAccounts(TenantFilter::of(tenant))).await?, render::accounts)
        }
        AccountCommand::Show(account) => show(client, output, account.find(client).await?).await,
        AccountCommand::Delete(account) => {
            let done = client.call(endpoints::DeleteAccount(account.find(client).await?.id)).await?;
            output.result(&done, || format!("Deleted the account {}.\n", account.name))
        }
    }
}

async fn show(client: &Client, output: Output, account: Account) -> ClientResult<()> {
    let tenant = Some(account.tenant.clone());
    let mut facts = Facts::default();
    facts
        .add("Account", &account.name)
        .add("Tenant", &account.tenant)
        .add("Number", &account.number)
        .add("ID", &account.id)
        .time("Created", Some(&account.created), "");
    let buckets = client.list(endpoints::ListBuckets(BucketSearch::of(tenant.clone()))).await;
    facts.fetched("Buckets", buckets, |all| {
        names(all.iter().filter(|bucket| bucket.owner_id == account.id).map(|bucket| &bucket.name))
    });
    let keys =
        client.list(endpoints::ListKeys(KeyFilter { tenant, account: Some(account.id.clone()), ..KeyFilter::default() })).await;
    facts.fetched("Keys", keys, |all| names(all.iter().map(|key| &key.access_key_id)));
    output.result(&account, || facts.text())
}
