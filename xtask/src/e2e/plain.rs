//! A plain HTTP client without S3 support, for testing presigned URLs.

use std::path::PathBuf;

use anyhow::bail;

use super::Suite;
use super::service::Scheme;
use crate::provision::{AWS_CLI_1, Tool};

/// The client runs on this tool's Python. Any Python would work.
pub const NEEDS: &Tool = &AWS_CLI_1;

/// Fetches a URL. Returns the status code and the file that holds the body.
pub fn fetch(suite: &mut Suite<'_, '_>, url: &str) -> anyhow::Result<(String, PathBuf)> {
    let body = suite.scratch.join("fetched");
    let workspace = suite.context.workspace;
    let mut command = suite.command(&NEEDS.program(&workspace.tools()).with_file_name("python"));
    command.arg(workspace.root().join("tests/client_tools/boto3/fetch.py")).arg(url).arg(&body);
    if suite.service.scheme() == Scheme::Https {
        let Some(authority) = suite.service.certificate_authority() else { bail!("no certificate authority") };
        command.arg(authority);
    }
    Ok((suite.output(&mut command)?.trim().to_owned(), body))
}
