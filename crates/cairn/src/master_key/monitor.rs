//! Checks that Vault still unwraps the keys that a running gateway holds, and wraps them again on request (K1).

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{ExportedMasterKey, RewrapMasterKeys, Secret, VaultCheck, VaultState};
use cairn_admin_server::KeyVault;
use cairn_engines::master_key::FileKeys;
use cairn_jobs::{Job, Registration, Round, Runner};
use cairn_store::Store;
use futures::future::BoxFuture;
use http::HeaderValue;
use tokio::time::Instant;

use super::file::NO_VAULT;
use super::options::VaultOptions;
use super::vault::Session;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The state that a failed check results in, and its cause.
type Problem = (VaultState, String);

struct Monitor {
    options: VaultOptions,
    keys: FileKeys,
    /// The token of the last login, so that the checks do not fill Vault with leases. Locked during a check.
    token: tokio::sync::Mutex<Option<HeaderValue>>,
    last: parking_lot::Mutex<LastCheck>,
}

#[derive(Clone)]
struct LastCheck {
    at: Instant,
    problem: Option<Problem>,
}

/// Starts the job `vault-check` on `jobs` if a key is wrapped.
pub fn start(options: &VaultOptions, keys: FileKeys, jobs: &Runner, store: &Store) -> Option<Arc<dyn KeyVault>> {
    if !keys.has_wrapped() {
        return None;
    }
    let last = parking_lot::Mutex::new(LastCheck { at: Instant::now(), problem: None });
    let monitor = Arc::new(Monitor { options: options.clone(), keys, token: tokio::sync::Mutex::default(), last });
    let checked = monitor.clone();
    jobs.start(Registration::new("vault-check", CHECK_INTERVAL, move |_| Check(checked.clone())).cancellable());
    store.jobs().attach(jobs);
    Some(monitor)
}

struct Check(Arc<Monitor>);

impl Job for Check {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            self.0.check().await;
            Ok(false)
        })
    }
}

impl Monitor {
    /// Unwraps all keys with the saved `token`. Logs in and tries again if there is no such token, or if it does not work.
    async fn attempt(&self, token: &mut Option<HeaderValue>) -> Result<(), Problem> {
        // A failed login is `Unavailable` and not `Rejected`, because it says nothing about the transit key.
        let unavailable = |message| (VaultState::Unavailable, message);
        let vault = self.options.client().and_then(|vault| vault.ok_or_else(|| NO_VAULT.to_owned())).map_err(unavailable)?;
        if let Some(session) = token.clone().and_then(|token| vault.resume(token)) {
            match self.unwrap_all(&session).await {
                // The token may have expired.
                Err((VaultState::Unavailable, _)) => {}
                result => return result,
            }
        }
        let session = vault.log_in().await.map_err(|error| unavailable(error.message))?;
        *token = Some(session.token.clone());
        self.unwrap_all(&session).await
    }

    async fn unwrap_all(&self, session: &Session<'_>) -> Result<(), Problem> {
        for (id, ciphertext) in self.keys.wrapped() {
            let reason = match session.unwrap(ciphertext).await {
                Ok(key) if key.id() == id => continue,
                Ok(_) => "it returns another key".to_owned(),
                Err(error) if error.is_temporary => return Err((VaultState::Unavailable, error.message)),
                Err(error) => error.message,
            };
            return Err((VaultState::Rejected, format!("Vault can no longer unwrap master key {id}: {reason}")));
        }
        Ok(())
    }

    fn record(&self, problem: Option<Problem>) {
        self.keys.set_doubted(problem.is_some());
        let state = |problem: &Option<Problem>| problem.as_ref().map(|(state, _)| *state);
        let mut last = self.last.lock();
        let before = state(&last.problem);
        let now = state(&problem);
        // An outage of Vault does not bring a lost transit key back, so it must not replace `Rejected` and end that alert.
        if before == Some(VaultState::Rejected) && now == Some(VaultState::Unavailable) {
            return;
        }
        if now != before {
            match &problem {
                None => tracing::info!("Vault unwraps the master keys again"),
                Some((VaultState::Rejected, error)) => tracing::error!(
                    error,
                    "this gateway may hold the last copy of a master key; do not stop it, and run {}",
                    cairn_config::command::complete("`cairn admin master-key rewrap FILE`")
                ),
                Some((_, error)) => tracing::warn!(error, "Vault is unavailable; no gateway can start until it returns"),
            }
        }
        *last = LastCheck { at: Instant::now(), problem };
    }
}

impl KeyVault for Monitor {
    fn last_check(&self) -> VaultCheck {
        let LastCheck { at, problem } = self.last.lock().clone();
        let (state, problem) = problem.unzip();
        VaultCheck { state: state.unwrap_or(VaultState::Unwraps), problem, age_seconds: at.elapsed().as_secs() }
    }

    fn check(&self) -> BoxFuture<'_, VaultCheck> {
        Box::pin(async {
            let mut token = self.token.lock().await;
            self.record(self.attempt(&mut token).await.err());
            self.last_check()
        })
    }

    fn rewrap(&self, request: RewrapMasterKeys) -> BoxFuture<'_, Result<Vec<ExportedMasterKey>, String>> {
        Box::pin(async move {
            // Refuse another Vault while the gateway's own still works. The other server would receive the keys, and the
            // gateway's Vault would neither authorize nor log that.
            if request.vault_address.is_some() && self.check().await.state == VaultState::Unwraps {
                let message = "the gateway's Vault still unwraps the keys. To move them to another one, use `cairn master-key-file \
                               unwrap` and `cairn master-key-file wrap`";
                return Err(message.to_owned());
            }
            let vault = self.options.client_for(request)?;
            let session = vault.log_in().await?;
            let mut wrapped = Vec::new();
            for key in self.keys.keys() {
                let ciphertext = session.wrap(key).await.map_err(|error| {
                    format!(
                        "{}. The transit key must exist, and --vault-token-file must permit encryption with it",
                        error.message
                    )
                })?;
                wrapped.push(ExportedMasterKey { id: key.id().to_string(), key: Secret(ciphertext) });
            }
            Ok(wrapped)
        })
    }
}
