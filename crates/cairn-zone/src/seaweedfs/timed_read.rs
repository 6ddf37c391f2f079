//! Times the reads of each volume server, including those that their callers cancel.
//!
//! A hedged read cancels a slow one after milliseconds, which says little about its server. A few cancelled requests therefore
//! continue in the background until they end or are overdue.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::core::Core;
use super::http_client::{HttpError, HttpRequest, HttpResponse};
use super::masters::Server;
use crate::disk_health::Operation;

/// How many cancelled reads may continue at once. Each server has at most one. No memory is reserved for their responses.
const CONTINUED_MAX: usize = 4;

/// The servers on which a cancelled read continues.
pub type ContinuedReads = Arc<Mutex<BTreeSet<String>>>;

/// A read in progress. If it is dropped before its response arrives, it may continue the request in the background.
struct PendingRead<'a> {
    core: &'a Core,
    server: &'a str,
    bytes: usize,
    response: Option<BoxFuture<'static, Result<HttpResponse, HttpError>>>,
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        let Some(response) = self.response.take() else { return };
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let continued = self.core.continued_reads.clone();
        let server = self.server.to_owned();
        let may_continue = {
            let mut servers = continued.lock();
            servers.len() < CONTINUED_MAX && servers.insert(server.clone())
        };
        if may_continue {
            let limit = self.core.health.overdue_after(&server, Operation::Read, self.bytes);
            cairn_jobs::spawn_bounded(async move {
                // Only the time matters, and the request's own timer records it.
                let _ = tokio::time::timeout(limit, response).await;
                continued.lock().remove(&server);
            });
        }
    }
}

impl Core {
    /// Like [`Core::send`], for a read of this many bytes.
    pub async fn send_read(&self, server: &Server, request: HttpRequest, bytes: usize) -> Result<HttpResponse, HttpError> {
        let http = self.http.clone();
        let timer = self.health.begin(&server.http, Operation::Read, bytes);
        let timed = async move {
            let response = http.send(request).await;
            timer.end(response.as_ref().is_ok_and(|response| response.status.is_success()));
            response
        };
        let mut pending = PendingRead { core: self, server: &server.http, bytes, response: None };
        // `pending` owns the request during the wait, so that its `Drop` gets the request if the caller cancels.
        let response = pending.response.insert(timed.boxed()).await;
        pending.response = None;
        response.inspect(|_| self.record_response(server)).inspect_err(|_| self.record_failure(server))
    }
}
