//! Runs the Chromium tests in `tests/client_tools/browser`.

use super::service::Scheme;
use super::{boto3, with_service};
use crate::provision::PLAYWRIGHT;
use crate::steps::Context;

/// Runs every test.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_service(context, Scheme::Http, &["--website-domain", "web.localhost"], |suite| {
        let endpoint = suite.service.endpoint().to_owned();
        boto3::run_tests(suite, &PLAYWRIGHT, "client_tools/browser", &endpoint, None)
    })
}
