//! Who has issued a key: the field of a new key, and that of a key from before store format 6 (U3).

use cairn_catalog::UpdateAccessKey;
use cairn_types::records::{DeclaredKeyRecord, KeyIssuer, KeyOrigin};
use cairn_types::{StoreFormat, sentences};
use futures::{TryStreamExt as _, stream};

use super::{Actor, Directory, KeyRequest};
use crate::administration::{AdministrationError, AdministrationResult};
use crate::api::Author;
use crate::entities::Refusal;

/// How many keys are converted at once.
const CONCURRENCY: usize = 16;

impl Directory {
    /// Returns the origin of a new key or role, and gives the request its issuer's description.
    pub(super) async fn origin(&self, request: &mut KeyRequest, actor: &Actor) -> AdministrationResult<KeyOrigin> {
        let named = request.issuer.take().filter(|issuer| *issuer != KeyIssuer::Administrator);
        if let Some(named) = &named {
            if actor.is_confined() {
                return Err(Refusal::Forbidden.because("only a store administrator can set managedBy"));
            }
            request.description = named.description();
        }
        // A store of format 5 keeps only the description, which must therefore lead to the same issuer.
        let issuer = sentences::described_issuer(&request.description, Some(&actor.name));
        match named {
            Some(named) if named != issuer => {
                return Err(Refusal::Invalid.because("managedBy must name a manifest, a Bucket resource or a COSI access"));
            }
            // The previous release's programs name no issuer. Their successors would never revoke such a key.
            None if issuer != KeyIssuer::Administrator && self.store.format_status().await?.format >= StoreFormat::V6 => {
                return Err(Refusal::Invalid.because(
                    "this description is reserved for the keys of manifests, the operator and the COSI driver. Choose another, \
                     or upgrade the program that has sent it",
                ));
            }
            _ => {}
        }
        Ok(KeyOrigin { creator: Some(actor.name.clone()), issuer: Some(issuer), ..KeyOrigin::default() })
    }

    /// Stores the issuer of each key and role whose description names one. It is safe to repeat after an error or a crash.
    pub async fn convert_sentences(&self, author: &Author) -> AdministrationResult<()> {
        let ids = self
            .store
            .keys_where(|key| key.details.origin.issuer.is_none() && sentences::issuer(key) != KeyIssuer::Administrator)
            .await?;
        stream::iter(ids.into_iter().map(Ok)).try_for_each_concurrent(CONCURRENCY, |id| self.store_issuer(author, id)).await
    }

    async fn store_issuer(&self, author: &Author, id: String) -> AdministrationResult<()> {
        let Some(key) = self.store.access_key_info(&id).await? else { return Ok(()) };
        // A manifest declares the ID of each key that it creates, so an administrator has typed the description of any other.
        let is_typed = matches!(key.issuer, KeyIssuer::Manifest { .. })
            && self
                .store
                .current_setting(&id)
                .await?
                .is_none_or(|record: DeclaredKeyRecord| record == DeclaredKeyRecord::ADOPTED);
        let issuer = Some(if is_typed { KeyIssuer::Administrator } else { key.issuer });
        let request = UpdateAccessKey { issuer, ..UpdateAccessKey::of(&id) };
        match self.store.change_key(author, &id, |catalog| catalog.update_access_key(request.clone())).await {
            Ok(_) | Err(AdministrationError::Refused(Refusal::Missing, _)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
