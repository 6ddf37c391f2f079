//! `cairn admin catalog`, and `cairn admin zone replace`: for a store on several machines.

use std::fmt::Write;

use clap::Subcommand;

use crate::output::Output;
use crate::{Client, ClientResult};
use cairn_admin_api::{CatalogStatus, RestoredCatalog, ReviewedCatalog};

/// About the catalog.
#[derive(Debug, Clone, Subcommand)]
pub enum CatalogCommand {
    /// Show which database server counts, and whether the catalog may have forgotten something.
    Status,
    /// Say that the database was restored from a backup, right after that: until somebody has looked, nothing that nobody names is removed.
    Restored {
        /// Which of the store's databases, where it has several; 0 is the first.
        #[arg(long)]
        database: Option<usize>,
    },
    /// Say that you have looked at what the catalog may lack, as `status` has shown it: what nobody names may be removed again.
    Reviewed {
        /// The generation that `status` has shown.
        generation: i64,
        /// The timeline that `status` has shown, if it has.
        #[arg(long)]
        timeline: Option<i64>,
        /// Which of the store's databases, where it has several; 0 is the first.
        #[arg(long)]
        database: Option<usize>,
    },
}

/// Does it.
pub async fn run(client: &Client, output: Output, command: CatalogCommand) -> ClientResult<()> {
    let status: CatalogStatus = match command {
        CatalogCommand::Status => client.get("/v1/catalog").await?,
        CatalogCommand::Restored { database } => client.post("/v1/catalog/restored", &RestoredCatalog { database }).await?,
        CatalogCommand::Reviewed { generation, timeline, database } => {
            client.post("/v1/catalog/reviewed", &ReviewedCatalog { generation, unattested: timeline, database }).await?
        }
    };
    output.result(&status, || text(&status))
}

fn text(status: &CatalogStatus) -> String {
    if status.further.is_empty() {
        return text_of(status, None);
    }
    let mut text = String::new();
    for (number, database) in std::iter::once(status).chain(&status.further).enumerate() {
        let _ = write!(text, "Catalog database {number}. {}", text_of(database, Some(number)));
    }
    text
}

fn text_of(status: &CatalogStatus, number: Option<usize>) -> String {
    let mut text = String::new();
    if let Some(problem) = &status.problem {
        return format!("It does not answer: {problem}.\n");
    }
    if let Some(primary) = &status.primary {
        let _ = writeln!(text, "PostgreSQL's primary: {}:{}, timeline {}", primary.host, primary.port, primary.timeline);
    }
    if !status.may_lack {
        text.push_str("The catalog has forgotten nothing that nobody has looked at.\n");
        return text;
    }
    let timeline = status.unattested.map_or_else(String::new, |timeline| format!(" --timeline {timeline}"));
    let database = number.map_or_else(String::new, |number| format!(" --database {number}"));
    let _ = write!(
        text,
        "ATTENTION: the catalog may lack something that was acknowledged: it was restored, or a server was promoted that lacked some of it.\n\
         Until you have looked, nothing that nobody names is removed from the zones, so that it can still be found; they may grow meanwhile.\n\
         Look whether objects are missing (docs/getting-started/three-datacentres.md), and whether another gateway serves from an earlier copy of this database. Then:\n\
         \n  cairn admin catalog reviewed {}{timeline}{database}\n",
        status.generation
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_missing_is_said_with_the_command_that_settles_it() {
        let status = CatalogStatus {
            primary: None,
            may_lack: true,
            generation: 3,
            reviewed: 2,
            unattested: Some(7),
            problem: None,
            further: Vec::new(),
        };
        assert!(text(&status).ends_with("\n  cairn admin catalog reviewed 3 --timeline 7\n"), "{}", text(&status));
        let well = CatalogStatus { may_lack: false, unattested: None, ..status.clone() };
        let several = CatalogStatus { further: vec![status], ..well.clone() };
        let said = text(&several);
        assert!(said.starts_with("Catalog database 0. The catalog has forgotten nothing"), "{said}");
        assert!(said.ends_with("\n  cairn admin catalog reviewed 3 --timeline 7 --database 1\n"), "{said}");
        assert_eq!(text(&well), "The catalog has forgotten nothing that nobody has looked at.\n");
    }
}
