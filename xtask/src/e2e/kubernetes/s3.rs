//! S3 requests with the key of a Secret. They use curl, because the AWS CLI needs a second of CPU time to start.

use std::io::Write as _;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::super::Suite;
use super::fixture::{Fixture, Key};
use crate::process::capture;
use crate::provision::CURL;

/// The contents of every object that [`Key::put`] uploads.
pub const BODY: &str = "to be kept";

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The header lines, in lowercase.
    pub headers: String,
    pub body: String,
}

impl Response {
    /// Fails unless the request succeeded.
    pub fn ok(self) -> anyhow::Result<Self> {
        ensure!((200..300).contains(&self.status), "the request failed: {self:?}");
        Ok(self)
    }

    /// Fails unless the request failed with this S3 error code.
    pub fn refused(self, code: &str) -> anyhow::Result<()> {
        ensure!(self.status >= 400 && self.elements("Code") == [code], "expected {code}, got {self:?}");
        Ok(())
    }

    /// Returns the text of each XML element with this name.
    pub fn elements(&self, name: &str) -> Vec<String> {
        let start = format!("<{name}>");
        let end = format!("</{name}>");
        self.body.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0.to_owned())).collect()
    }
}

/// Sends an anonymous GET with one additional header.
pub fn get_anonymously(suite: &Suite<'_, '_>, url: &str, header: &str) -> anyhow::Result<Response> {
    send(suite, url, |curl| curl.args(["--header", header]))
}

fn send(suite: &Suite<'_, '_>, url: &str, options: impl FnOnce(&mut Command) -> &mut Command) -> anyhow::Result<Response> {
    let authority = suite.service.certificate_authority().context("the service has no CA certificate")?;
    let mut curl = suite.command(&CURL.program(&suite.context.workspace.tools()));
    curl.args(["--silent", "--show-error", "--include", "--http1.1", "--max-time", "60", "--header", "Expect:", "--cacert"]);
    let text = capture(options(curl.arg(authority)).arg(url))?;
    let (head, body) = text.split_once("\r\n\r\n").context("the response has no headers")?;
    let status = head.split(' ').nth(1).context("the response has no status")?.parse()?;
    writeln!(&suite.context.log, "{url} returned {status}")?;
    Ok(Response { status, headers: head.to_lowercase(), body: body.to_owned() })
}

impl Key {
    /// Sends a signed request to the endpoint in the Secret. curl 7 signs `path` as it is, so the path must be percent-encoded,
    /// and its query must be sorted and have `=` after each name.
    pub fn request(&self, suite: &Suite<'_, '_>, method: &str, path: &str, options: &[&str]) -> anyhow::Result<Response> {
        let endpoint = self.info["endpoint"].as_str().context("the Secret has no endpoint")?;
        send(suite, &format!("{endpoint}/{path}"), |curl| {
            curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{}:{}", self.id, self.secret)])
                .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--request", method])
                .args(options)
        })
    }

    /// Uploads [`BODY`] to `BUCKET/KEY`.
    pub fn put(&self, suite: &Suite<'_, '_>, path: &str) -> anyhow::Result<Response> {
        self.request(suite, "PUT", path, &["--data-binary", BODY])
    }

    /// Sends a GET.
    pub fn get(&self, suite: &Suite<'_, '_>, path: &str) -> anyhow::Result<Response> {
        self.request(suite, "GET", path, &[])
    }

    /// Fails unless the object at `BUCKET/KEY` holds [`BODY`].
    pub fn reads(&self, suite: &Suite<'_, '_>, path: &str) -> anyhow::Result<()> {
        let found = self.get(suite, path)?.ok()?.body;
        ensure!(found == BODY, "{path} holds {found:?}");
        Ok(())
    }

    /// Returns the names of a bucket's objects.
    pub fn list(&self, suite: &Suite<'_, '_>, bucket: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.get(suite, &format!("{bucket}?list-type=2"))?.ok()?.elements("Key"))
    }

    /// Waits until the gateway no longer knows the key.
    pub fn wait_until_revoked(&self, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
        Fixture::until("the key is revoked", || self.expect_revoked(suite).map(|()| true))
    }

    /// Fails unless the gateway no longer knows the key.
    pub fn expect_revoked(&self, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
        self.get(suite, "")?.refused("InvalidAccessKeyId").context("the key is still valid")
    }
}
