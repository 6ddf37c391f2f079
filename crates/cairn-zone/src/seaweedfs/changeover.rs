//! Decides whether a cluster that is changing over to TLS may still be reached in plain text (ADR 124).

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the administrator's permission is cached. Every write to a plain connection needs it.
const PERMISSION_AGE_MAX: Duration = Duration::from_secs(1);

/// What this process knows of one cluster's changeover. All clients of the cluster share it.
pub struct Changeover {
    masters: Vec<String>,
    read_permission: Box<dyn Fn() -> bool + Send + Sync>,
    permission: Mutex<Option<(Instant, bool)>>,
    /// For each address that has responded, whether it has ever proved its certificate.
    has_tls: Mutex<HashMap<String, bool>>,
}

impl Changeover {
    /// Takes the masters' gRPC addresses, and a quick function that tells whether plain text is still permitted.
    pub fn new(masters: Vec<String>, read_permission: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { masters, read_permission: Box::new(read_permission), permission: Mutex::default(), has_tls: Mutex::default() }
    }

    /// Whether the cluster is in use without TLS.
    pub(super) fn is_pending(&self) -> bool {
        let plain = self.has_tls.lock().iter().find(|(_, has_tls)| !**has_tls).map(|(address, _)| address.clone());
        plain.is_some_and(|address| self.permits_plain_text(&address))
    }

    pub(super) fn permits_plain_text(&self, address: &str) -> bool {
        {
            // A master with TLS accepts no volume server without it.
            let known = self.has_tls.lock();
            if self.masters.iter().map(String::as_str).chain([address]).any(|address| known.get(address) == Some(&true)) {
                return false;
            }
        }
        let mut permission = self.permission.lock();
        let recent = permission.filter(|(read_at, _)| read_at.elapsed() < PERMISSION_AGE_MAX);
        permission.insert(recent.unwrap_or_else(|| (Instant::now(), (self.read_permission)()))).1
    }

    /// Records a new connection.
    pub(super) fn connected(&self, address: &str, has_tls: bool) {
        *self.has_tls.lock().entry(address.to_owned()).or_default() |= has_tls;
    }
}

impl fmt::Debug for Changeover {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Changeover").field("has_tls", &self.has_tls).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_proved_certificate_ends_plain_text_whatever_the_permission_says() {
        let changeover = Changeover::new(vec!["master:1".to_owned()], || true);
        assert!(!changeover.is_pending(), "nothing has responded yet");
        changeover.connected("master:1", false);
        changeover.connected("one:2", true);
        changeover.connected("one:2", false);
        assert!(changeover.is_pending());
        assert_eq!(["master:1", "one:2", "two:2"].map(|address| changeover.permits_plain_text(address)), [true, false, true]);
        changeover.connected("master:1", true);
        assert_eq!(["master:1", "two:2"].map(|address| changeover.permits_plain_text(address)), [false, false]);
        assert!(!changeover.is_pending());
    }

    #[tokio::test(start_paused = true)]
    async fn the_permission_can_be_withdrawn() {
        let permission = Arc::new(AtomicBool::new(true));
        let shared = permission.clone();
        let changeover = Changeover::new(Vec::new(), move || shared.load(Ordering::Relaxed));
        assert!(changeover.permits_plain_text("one:2"));
        permission.store(false, Ordering::Relaxed);
        tokio::time::sleep(PERMISSION_AGE_MAX).await;
        assert!(!changeover.permits_plain_text("one:2"));
    }
}
