//! `cairn admin account`.

use cairn_admin_api::{Account, Empty, NewAccount};
use clap::Subcommand;

use super::filters;
use crate::output::Output;
use crate::{Client, ClientResult, encode, render};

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
            let made: Account = client.post("/v1/accounts", &NewAccount { name, tenant }).await?;
            output.result(&made, || {
                let Account { name, tenant, number, id, .. } = &made;
                format!("Created the account {name} in the tenant {tenant}. Its number is {number}, and its ID is\n{id}\n")
            })
        }
        AccountCommand::List { tenant } => {
            output.list(client.list(&format!("/v1/accounts?{}", filters(&[("tenant", tenant)]))).await?, render::accounts)
        }
        AccountCommand::Delete { id } => {
            let done: Empty = client.delete(&format!("/v1/accounts/{}", encode(&id))).await?;
            output.result(&done, || format!("Deleted the account {id}.\n"))
        }
    }
}
