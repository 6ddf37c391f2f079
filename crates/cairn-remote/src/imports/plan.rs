//! Previews an import, one page of the source's listing at a time. It changes nothing.

use cairn_admin_api::{ImportPlan, ImportedKey};
use cairn_types::records::Size;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::configuration::default_retention_days;
use super::source::{Entry, SourceBucket};
use super::{ImportTarget, Imports};
use crate::{RemoteError, RemoteResult};

const PAGE: u32 = 1000;
const CHECKS_AT_ONCE: usize = 16;

impl Imports {
    /// Counts the page after a marker. With `checks`, it also reads a byte of each version. The first page has the notes.
    pub async fn plan(&self, to: &ImportTarget, after: Option<&str>, checks: bool) -> RemoteResult<ImportPlan> {
        let mut plan = ImportPlan::default();
        let source = SourceBucket::connect(&self.remotes, &to.remote, to.name.as_str()).await?;
        if after.is_none() {
            let (_, configuration) = self.read_configuration(to).await?;
            plan.notes = [configuration.notes, configuration.differences].concat();
            plan.object_lock = configuration.lock.is_some();
            plan.default_retention_days = default_retention_days(configuration.lock);
            match self.existing(to).await {
                Err(RemoteError::Conflict(problem)) => plan.problem = Some(problem),
                Ok(Some(id)) => plan.imported_bytes = Some(self.store(id.database())?.usage(id).await?.total_bytes()),
                other => drop(other?),
            }
            plan.notes.extend(source.open_uploads().await?.map(str::to_owned));
        }
        let page = source.page("", None, after, PAGE).await?;
        let keys: Vec<_> = page.entries.into_iter().filter_map(Entry::into_key).collect();
        let mut probes = Vec::new();
        for (key, version) in keys.iter().flat_map(|(key, versions)| versions.iter().map(move |version| (key, version))) {
            if version.is_marker {
                plan.delete_markers += 1;
            } else {
                plan.versions += 1;
            }
            plan.bytes = plan.bytes.saturating_add(version.length);
            plan.metadata_bytes += Size::ROW_BYTES + key.as_bytes().len() as u64;
            if checks && !version.is_marker {
                let source = &source;
                probes.push(async move {
                    let (failure, unreadable) = match source.unreadable(key.as_str(), version).await {
                        Ok(why) => (None, why.map(|why| format!("the version {} would be left out, because {why}", version.id))),
                        Err(RemoteError::Invalid(failure)) => (Some(failure), None),
                        Err(error) => return Err(error),
                    };
                    Ok(ImportedKey { key: key.as_str().to_owned(), failure, unreadable, ..ImportedKey::default() })
                });
            }
        }
        plan.checked_versions = probes.len() as u64;
        plan.keys = stream::iter(probes).buffered(CHECKS_AT_ONCE).try_collect().await?;
        plan.keys.retain(|key| key.failure.is_some() || key.unreadable.is_some());
        plan.next = page.through;
        Ok(plan)
    }
}
