//! Opens a bucket's objects to an administrator, through a short-lived key (K4, ADR 77, ADR 110).

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{Access, Endpoint, Grant, KeyFilter, KeyOwner, NewKey, Scope, endpoints};
use cairn_admin_server::console::{Viewer, page_turn};
use cairn_admin_server::{Authority, Turn};
use cairn_s3::text::date::iso8601_string;
use cairn_store::api::{AccessKey, Author};

use super::bucket::ManagedBucket;
use super::{Administrator, PAGE_SIZE};
use crate::reply::{Outcome, Problem, Reply};
use crate::sign_in;

const KEY_LIFETIME: Duration = Duration::from_mins(15);
const DESCRIPTION: &str = "Temporary key of an administrator who opened the bucket in the console";
/// How long a response waits for a key's revocation. The wait is short, because a key that no session holds is useless.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(5);

impl ManagedBucket<'_> {
    /// Creates a temporary key for the bucket, and gives it to the session in place of any earlier key. The admin API decides
    /// whether the viewer may create the key.
    pub async fn open(&self) -> Outcome {
        let administrator = self.administrator;
        let (access, message) = match administrator.visit.fields.typed("access") {
            None | Some("read") => (Access::Read, "Opened for reading."),
            Some("write") => (Access::Write, "Opened for writing."),
            Some(_) => return Err(Problem::invalid("The access must be read or write.")),
        };
        self.revoke_expired_keys().await?;
        let key = NewKey {
            tenant: Some(self.tenant.to_owned()),
            grants: vec![Grant { scope: Scope::Bucket, bucket: Some(self.name.to_owned()), access }],
            expires: Some(cairn_config::value::format_duration(KEY_LIFETIME)),
            description: Some(DESCRIPTION.to_owned()),
            ..NewKey::default()
        };
        let id = administrator.call(endpoints::CreateKey(key)).await?.key.access_key_id;
        administrator.revoke_after(KEY_LIFETIME, id.clone());
        sign_in::attach_key(administrator.visit, self.tenant, self.name, id).await?;
        administrator.revoke_open_key().await;
        Ok(Reply::done(message))
    }

    pub async fn close(&self) -> Outcome {
        // Another tab may have opened another bucket since.
        if self.administrator.opened.as_ref().is_some_and(|opened| opened.is(self.tenant, self.name)) {
            sign_in::detach_key(self.administrator.visit).await?;
            self.administrator.revoke_open_key().await;
        }
        Ok(Reply::done("Bucket closed."))
    }

    /// Removes the keys that a stopped gateway has left behind.
    async fn revoke_expired_keys(&self) -> Outcome<()> {
        let administrator = self.administrator;
        let now = iso8601_string(self.administrator.visit.console.now_ms());
        let filter =
            KeyFilter { tenant: Some(self.tenant.to_owned()), description: Some(DESCRIPTION.to_owned()), ..KeyFilter::default() };
        for key in administrator.list(endpoints::ListKeys(filter), None, PAGE_SIZE).await?.items {
            if key.expires.is_some_and(|expires| expires <= now) {
                administrator.revoke_after(Duration::ZERO, key.access_key_id);
            }
        }
        Ok(())
    }
}

impl Administrator<'_> {
    /// The temporary key with which the session has opened this bucket, unless it has ended.
    pub async fn temporary_key(&self, tenant: &str, bucket: &str) -> Outcome<Option<Arc<AccessKey>>> {
        match &self.opened {
            Some(opened) if opened.is(tenant, bucket) => sign_in::attached_key(self.visit, opened).await,
            _ => Ok(None),
        }
    }

    /// Admits a step of a rewind as the admin API would, in the tenant of the temporary `key`. Returns the author of its changes.
    pub async fn admit_rewind(&self, key: &AccessKey) -> Outcome<(Author, Turn)> {
        if !self.administers(&key.tenant_name) {
            return Err(Problem::forbidden("This needs the session of an administrator of this bucket."));
        }
        let turn = page_turn(&self.visit.console.settings.admin, self.address(), &self.viewer).await?;
        let metering = &self.visit.services()?.metering;
        let confined_by = (self.authority != Authority::Store).then(|| Arc::clone(metering));
        if confined_by.is_some() {
            metering.check_suspension(key.tenant, true).await?;
        }
        // The name that the audit log has for the viewer.
        let name = match &self.viewer {
            Viewer::Administrator(name) => format!("token console:{name}"),
            Viewer::Person { id, .. } => id.clone(),
        };
        let operation = endpoints::RewindBucket::OPERATION.name;
        Ok((Author::administrator(operation, confined_by, name, Some(self.visit.address())), turn))
    }

    /// Revokes the key that the session had when this request began.
    pub async fn revoke_open_key(&self) {
        if let Some(opened) = &self.opened {
            let _ = tokio::time::timeout(REVOCATION_TIMEOUT, self.revoke_after(Duration::ZERO, opened.key.clone())).await;
        }
    }

    /// Starts a task that revokes a key after `delay`, if the key still exists. The task ignores the admin API's response,
    /// because the audit log records a failure.
    fn revoke_after(&self, delay: Duration, id: String) -> tokio::task::JoinHandle<()> {
        let admin = Arc::downgrade(&self.visit.console.settings.admin);
        let from = self.address();
        let viewer = self.viewer.clone();
        let request = endpoints::RevokeKey(id.clone(), KeyOwner::default()).inputs().request(&endpoints::RevokeKey::OPERATION);
        cairn_jobs::spawn_bounded(async move {
            tokio::time::sleep(delay).await;
            if let (Some(admin), Ok(request)) = (admin.upgrade(), request)
                && let Ok(services) = admin.services()
                && services.directory.has_key(&id).await.unwrap_or(true)
            {
                cairn_admin_server::console::respond(&admin, from, &viewer, request.map(Into::into)).await;
            }
        })
    }
}
