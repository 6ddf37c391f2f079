//! `cairn admin account`.

use cairn_admin_api::{Account, NewAccount, TenantFilter, endpoints};
use clap::Subcommand;

use crate::output::Output;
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
    },
    /// List accounts
    List {
        /// List only this tenant's accounts
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Delete an account that has no buckets and no keys
    Delete {
        /// The account's ID or number, from `cairn admin account list`
        id: String,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: AccountCommand) -> ClientResult<()> {
    match command {
        AccountCommand::Create { name, tenant } => {
            let made = client.call(endpoints::CreateAccount(NewAccount { name, tenant })).await?;
            output.result(&made, || {
                let Account { name, tenant, number, id, .. } = &made;
                format!("Created the account {name} in the tenant {tenant}. Its number is {number}, and its ID is\n{id}\n")
            })
        }
        AccountCommand::List { tenant } => {
            output.list(client.list(endpoints::ListAccounts(TenantFilter::of(tenant))).await?, render::accounts)
        }
        AccountCommand::Delete { id } => {
            let done = client.call(endpoints::DeleteAccount(id.clone())).await?;
            output.result(&done, || format!("Deleted the account {id}.\n"))
        }
    }
}
