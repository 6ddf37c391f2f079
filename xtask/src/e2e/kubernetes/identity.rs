//! Workload identity: the AWS CLI reaches a Bucket with the stock variables and a token from the real API server.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::Suite;
use super::configuration::{Subject, run_documented};
use super::fixture::{Fixture, READY, bucket};
use super::manifests::expect;

/// Runs every scenario.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("a service account token opens its Bucket and no other", |suite| tokens(fixture, suite))
}

/// The identity of a process in a pod.
struct Pod {
    role: String,
    /// The name of the token's file.
    token: String,
}

impl Pod {
    /// Requests a token as the kubelet would.
    fn new(fixture: &Fixture, suite: &mut Suite<'_, '_>, role: &Value, token: &str, request: &str) -> anyhow::Result<Self> {
        fixture.shell(suite, &format!("kubectl create token {request} > {token}"))?;
        Ok(Self { role: role.as_str().context("the role has no ARN")?.to_owned(), token: token.to_owned() })
    }

    /// Builds an `aws` command. Its home directory is its own, because the CLI caches sessions there.
    fn aws(&self, fixture: &Fixture, suite: &Suite<'_, '_>, text: &str) -> anyhow::Result<Command> {
        let mut command = fixture.command(suite, &format!("aws {text}"));
        command
            .env("HOME", suite.directory("pod-home")?)
            .env("AWS_ROLE_ARN", &self.role)
            .env("AWS_WEB_IDENTITY_TOKEN_FILE", &self.token)
            .env("AWS_ENDPOINT_URL", suite.service.endpoint())
            .env("AWS_DEFAULT_REGION", "us-east-1")
            .env("AWS_CA_BUNDLE", suite.service.certificate_authority().context("the service has no CA certificate")?);
        Ok(command)
    }

    fn is_refused(&self, fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
        suite.fails_with(&mut self.aws(fixture, suite, "s3 ls s3://uploads")?, "calling the AssumeRoleWithWebIdentity operation")
    }
}

fn tokens(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    // The gateway must then rely on the chart's binding.
    fixture.shell(suite, "kubectl delete clusterrolebinding system:service-account-issuer-discovery")?;
    std::fs::write(suite.scratch.join("asset"), "an asset")?;
    let uploads = Subject::new(fixture, suite, "uploads")?;
    run_documented(fixture, suite, "uploads", "allow a service account")?;
    run_documented(fixture, suite, "uploads", "start a pod")?;
    let pod = fixture.get(suite, "uploads", "pod web")?;
    let role = uploads.wait(suite, "Applied")?["status"]["roleARNs"]["web"].clone();
    expect(&pod, "/spec/containers/0/env/0", json!({ "name": "AWS_ROLE_ARN", "value": role }))?;
    let audience = pod.pointer("/spec/volumes/0/projected/sources/0/serviceAccountToken/audience").and_then(Value::as_str);
    let request = format!("web -n uploads --audience {}", audience.context("the pod's audience")?);
    let web =
        Pod::new(fixture, suite, &role, "web.token", &format!("{request} --bound-object-kind Pod --bound-object-name web"))?;
    suite.output(&mut web.aws(fixture, suite, "s3 cp asset s3://uploads/img/asset")?)?;
    fixture.apply(suite, "uploads", &bucket("neighbor", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/neighbor --namespace uploads"))?;
    suite.fails_with(&mut web.aws(fixture, suite, "s3 cp asset s3://neighbor/asset")?, "AccessDenied")?;
    Pod::new(fixture, suite, &role, "api.token", "web -n uploads")?.is_refused(fixture, suite)?;
    fixture.shell(suite, "kubectl -n default create serviceaccount web")?;
    Pod::new(fixture, suite, &role, "other.token", "web -n default --audience cairn")?.is_refused(fixture, suite)?;

    let spec = json!({ "deletionPolicy": "Retain", "serviceAccounts": [{ "name": "web", "readonly": true, "prefix": "img/" }] });
    uploads.apply(suite, &spec, "Applied")?;
    suite.output(&mut web.aws(fixture, suite, "s3 ls s3://uploads/img/")?)?;
    for denied in ["s3 ls s3://uploads", "s3 cp asset s3://uploads/img/asset"] {
        suite.fails_with(&mut web.aws(fixture, suite, denied)?, "AccessDenied")?;
    }

    // A new service account has the same subject, as it would in a recreated namespace.
    fixture.shell(suite, "kubectl -n uploads delete serviceaccount web")?;
    let found = uploads.wait(suite, "ServiceAccountNotFound")?;
    ensure!(found["status"]["roleARNs"].is_null(), "{found}");
    fixture.shell(suite, "kubectl -n uploads create serviceaccount web")?;
    uploads.wait(suite, "Applied")?;
    web.is_refused(fixture, suite)?;
    let web = Pod::new(fixture, suite, &role, "web.token", &request)?;
    suite.output(&mut web.aws(fixture, suite, "s3 ls s3://uploads/img/")?)?;
    uploads.apply(suite, &json!({ "deletionPolicy": "Retain" }), "Applied")?;
    web.is_refused(fixture, suite)?;
    uploads.apply(suite, &spec, "Applied")?;
    fixture.shell(suite, "kubectl -n uploads delete s3b uploads --timeout=60s")?;
    web.is_refused(fixture, suite)
}
