//! What the restore of one database of a sharded catalog has left for an administrator to resolve (ADR 16).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{CatalogStatus, name_databases};

/// A bucket whose name or contents were lost in the restore of a catalog database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnreachableBucket {
    /// The name that the bucket had.
    pub name: String,
    /// The tenant's name. Absent if the tenant does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The catalog database that holds or held its contents.
    pub database: usize,
    /// The ID with which it can be restored or purged. Absent if only its name is left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash_id: Option<String>,
    /// Why no client can reach it.
    pub cause: String,
}

impl UnreachableBucket {
    /// Describes the bucket and the next step.
    #[must_use]
    pub fn finding(&self) -> String {
        let Self { name, tenant, database, trash_id, cause } = self;
        let step = match trash_id {
            None => format!("The review of catalog database {database} frees its name; see `cairn admin catalog status`."),
            Some(id) => {
                let restore = if tenant.is_some() {
                    format!("`cairn admin trash restore {id} --as NAME`")
                } else {
                    format!("`cairn admin trash restore {id} --as NAME --tenant TENANT`")
                };
                format!("Keep it with {restore}, or delete it with `cairn admin trash purge {id}`.")
            }
        };
        let tenant = tenant.as_ref().map_or_default(|tenant| format!(" of the tenant {tenant}"));
        format!("The bucket {name}{tenant} in catalog database {database} is unreachable, because {cause}. {step}")
    }
}

impl CatalogStatus {
    /// What needs an administrator's attention in the names of buckets, with the next steps.
    #[must_use]
    pub fn name_findings(&self) -> Vec<String> {
        self.unreconciled_finding().into_iter().chain(self.unreachable_buckets.iter().map(UnreachableBucket::finding)).collect()
    }

    /// Why no bucket can be created, with the next step.
    #[must_use]
    pub fn unreconciled_finding(&self) -> Option<String> {
        (!self.unreconciled_databases.is_empty()).then(|| {
            format!(
                "CreateBucket gets 503 until Cairn has reconciled the bucket names with {}. Cairn does so as soon as it can \
                 read them. To create buckets before then, and risk taking the name of an existing one, run \
                 `cairn admin catalog restored --database 0 --accept-unreconciled-names`.",
                name_databases(&self.unreconciled_databases)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_finding_has_the_step_that_resolves_it() {
        let bucket = |tenant: Option<&str>, trash_id: Option<&str>| UnreachableBucket {
            name: "ledgers".to_owned(),
            tenant: tenant.map(str::to_owned),
            database: 1,
            trash_id: trash_id.map(str::to_owned),
            cause: "of a restore".to_owned(),
        };
        let unreachable_buckets =
            vec![bucket(Some("acme"), Some("trash-7")), bucket(None, Some("trash-7")), bucket(Some("acme"), None)];
        let findings =
            CatalogStatus { unreachable_buckets, unreconciled_databases: vec![2], ..CatalogStatus::default() }.name_findings();
        let expected = ["with catalog database 2.", "trash-7 --as NAME`", "--as NAME --tenant TENANT`", "frees its name"];
        assert_eq!(findings.len(), expected.len());
        assert!(findings.iter().zip(expected).all(|(finding, step)| finding.contains(step)), "{findings:?}");
    }
}
