//! `cairn admin account`.

use cairn_admin_api::{Account, Empty, List, NewAccount};
use clap::Subcommand;

use super::filters;
use crate::output::Output;
use crate::{Client, ClientResult, encode, render};

/// About accounts.
#[derive(Debug, Clone, Subcommand)]
pub enum AccountCommand {
    /// Make an account.
    Create {
        /// Its name.
        name: String,
        /// Its tenant; the default one if not given.
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show the accounts.
    List {
        /// Of this tenant only.
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Remove an account that has no buckets and no keys.
    Delete {
        /// Its id, as `account list` shows it.
        id: String,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: AccountCommand) -> ClientResult<()> {
    match command {
        AccountCommand::Create { name, tenant } => {
            let made: Account = client.post("/v1/accounts", &NewAccount { name, tenant }).await?;
            output.result(&made, || {
                format!("Made the account {} in the tenant {}. Its id is\n{}\n", made.name, made.tenant, made.id)
            })
        }
        AccountCommand::List { tenant } => {
            let items: Vec<Account> = client.list(&format!("/v1/accounts?{}", filters(&[("tenant", tenant)]))).await?;
            output.result(&List { items: items.clone(), next: None }, || render::accounts(&items))
        }
        AccountCommand::Delete { id } => {
            let done: Empty = client.delete(&format!("/v1/accounts/{}", encode(&id))).await?;
            output.result(&done, || format!("Removed the account {id}.\n"))
        }
    }
}
