//! Runs the boto3 tests in `tests/e2e`.

use std::path::Path;

use super::service::{DOMAIN, Keys, schemes_to_test};
use super::{Suite, TRUST_ISSUER, with_service};
use crate::provision::{BOTO3, Tool};
use crate::pytest::Selection;
use crate::steps::Context;

/// Runs every test.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    schemes_to_test().into_iter().try_for_each(|scheme| with_service(context, scheme, TRUST_ISSUER, scenarios))
}

fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let (endpoint, ca) = (suite.service.endpoint().to_owned(), suite.service.certificate_authority().map(Path::to_owned));
    run_tests(suite, &BOTO3, "e2e", &endpoint, ca.as_deref())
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
