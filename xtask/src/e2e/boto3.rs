//! Runs the boto3 tests in `tests/client_tools/boto3`.

use std::path::Path;

use anyhow::ensure;

use super::service::{DOMAIN, Keys, Scheme, external_scheme};
use super::{Suite, TRUST_ISSUER, with_service};
use crate::provision::{BOTO3, CHROMIUM, Tool};
use crate::pytest::Selection;
use crate::steps::Context;

/// Runs every test over HTTP, or over the scheme of an external service.
pub fn over_http(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_service(context, external_scheme().unwrap_or(Scheme::Http), TRUST_ISSUER, scenarios)
}

/// Runs every test over HTTPS, where boto3 sends checksums in trailers.
pub fn over_https(context: &mut Context<'_>) -> anyhow::Result<()> {
    ensure!(external_scheme() != Some(Scheme::Http), "CAIRN_TEST_ENDPOINT must be an https URL for this suite");
    with_service(context, Scheme::Https, TRUST_ISSUER, scenarios)
}

fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let endpoint = suite.service.endpoint().to_owned();
    let ca = suite.service.certificate_authority().map(Path::to_owned);
    run_tests(suite, &BOTO3, "client_tools/boto3", &endpoint, ca.as_deref())
}

/// Runs the Python tests in a directory below `tests` against `endpoint`.
pub(super) fn run_tests(
    suite: &mut Suite<'_, '_>,
    python: &Tool,
    directory: &str,
    endpoint: &str,
    ca: Option<&Path>,
) -> anyhow::Result<()> {
    let workspace = suite.context.workspace;
    let mut command = suite.command(&python.program(&workspace.tools()));
    command
        .env("AWS_ENDPOINT_URL_S3", endpoint)
        .env("AWS_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID)
        .env("AWS_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY)
        .env("AWS_DEFAULT_REGION", "us-east-1")
        .env("CAIRN_TEST_CHROMIUM", CHROMIUM.program(&workspace.tools()))
        .env("CAIRN_TEST_DOMAIN", DOMAIN);
    // An external service has no admin socket here.
    if suite.scratch.join("data").exists() {
        command.env("CAIRN_TEST_BINARY", suite.context.cairn());
    }
    if let Some(authority) = ca {
        command.env("AWS_CA_BUNDLE", authority);
    }
    Selection::of(&[directory]).run_labelled(suite.context, &mut command, &suite.service.scheme().to_string())
}
