//! The suite `image`: runs the built archives under Podman and runc, as docs/getting-started/compose-and-ci.md describes.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::podman::Podman;
use super::{Archives, NAME, build_alone, compose};
use crate::dist;
use crate::e2e::random_token;
use crate::process::{capture, capture_with_input};
use crate::provision::{AWS_CLI_1, BUILDAH, DOCKER_COMPOSE, NAMESPACES, PODMAN, Tool};
use crate::steps::Context;
use crate::workspace::Workspace;

/// The tools of [`run`].
pub const TOOLS: &[&Tool] = &[&NAMESPACES, &BUILDAH, &PODMAN, &DOCKER_COMPOSE, &AWS_CLI_1];
/// The user ID in the image.
const USER: u32 = 65532;
const CONSOLE_PORT: u16 = 9002;
const COMPOSE_DIRECTORY: &str = "packaging/compose";

pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let Archives { oci, docker } = build_alone(context, dist::binary_to_test().as_deref())?;
    let workspace = context.workspace;
    let podman = Podman::new(&workspace.tools())?;
    podman.load(&oci)?;
    context.check("the Compose file has no default credentials", |_| needs_credentials(workspace))?;
    context.check("each Compose project has its own volume", |_| needs_project_name(workspace))?;
    context.check("the OCI archive serves the Compose file's bucket and console", |_| with_compose_file(workspace, &podman))?;
    let image = podman.load(&docker)?;
    context.check("the Docker archive has the health check, and defaults only in its command", |_| {
        let config = &image["Config"];
        ensure!(image.to_string().contains(&json!(["CMD", "/usr/bin/cairn", "status", "--ready"]).to_string()), "{image}");
        ensure!(!config["Env"].to_string().contains("CAIRN_") && config["WorkingDir"].is_null(), "{config}");
        Ok(())
    })?;
    context.check("it runs without arguments on a new volume", |_| without_arguments(&podman))?;
    context.check("a service container with no mount serves the buckets of its variable", |_| as_service(workspace, &podman))?;
    context.check("a container with its own arguments keeps its store and is healthy", |_| with_own_arguments(&podman))?;
    context.check("a bind mount of root or of MinIO gets the next step", |_| with_unusable_mount(&podman))
}

pub(super) fn contains(text: &str, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "{part:?} is missing in: {text}");
    Ok(())
}

/// The error of a command that must fail.
fn failure<T>(result: anyhow::Result<T>) -> anyhow::Result<String> {
    Ok(result.err().context("it should have failed")?.to_string())
}

fn needs_credentials(workspace: &Workspace) -> anyhow::Result<()> {
    let names = ["CAIRN_ROOT_ACCESS_KEY_ID", "CAIRN_ROOT_SECRET_ACCESS_KEY"];
    for (given, missing) in names.into_iter().zip(names.into_iter().rev()) {
        for directory in [".", COMPOSE_DIRECTORY] {
            contains(&failure(compose::service(workspace, &workspace.root().join(directory), &[(given, "any")]))?, missing)?;
        }
    }
    Ok(())
}

fn needs_project_name(workspace: &Workspace) -> anyhow::Result<()> {
    let root = Key { id: "developer".to_owned(), secret: random_token() };
    for directory in [".", COMPOSE_DIRECTORY] {
        let directory = workspace.root().join(directory);
        contains(&failure(compose::project(workspace, &directory, &root.variables()))?, "COMPOSE_PROJECT_NAME=cairn")?;
        // Releases up to 0.7.0 stored the data in `cairn_data`.
        for (name, volume) in [("cairn", "cairn_data"), ("shop", "shop_data")] {
            let variables = [&root.variables()[..], &[(compose::PROJECT_NAME, name)]].concat();
            let project = compose::project(workspace, &directory, &variables)?;
            ensure!(project["volumes"]["data"]["name"] == volume, "{}", project["volumes"]);
        }
    }
    Ok(())
}

pub(super) struct Key {
    pub id: String,
    pub secret: String,
}

impl Key {
    /// The variables that make it the root key.
    pub fn variables(&self) -> [(&str, &str); 2] {
        [("CAIRN_ROOT_ACCESS_KEY_ID", &self.id), ("CAIRN_ROOT_SECRET_ACCESS_KEY", &self.secret)]
    }
}

pub(super) fn aws(workspace: &Workspace, podman: &Podman, key: &Key, line: &str) -> Command {
    let mut command = podman.on_host(AWS_CLI_1.program(&workspace.tools()));
    command.env("AWS_ACCESS_KEY_ID", key.id.trim()).env("AWS_SECRET_ACCESS_KEY", key.secret.trim());
    command.env("AWS_DEFAULT_REGION", "us-east-1").env("AWS_EC2_METADATA_DISABLED", "true");
    command.args(["--endpoint-url", "http://localhost:9000"]).args(line.split(' '));
    command
}

fn with_compose_file(workspace: &Workspace, podman: &Podman) -> anyhow::Result<()> {
    let root = Key { id: "developer".to_owned(), secret: random_token() };
    let service = compose::service(workspace, &workspace.root().join(COMPOSE_DIRECTORY), &root.variables())?;
    let arguments = compose::run_arguments(&service)?;
    podman.start(&arguments)?;
    capture_with_input(&mut aws(workspace, podman, &root, "s3 cp - s3://uploads/hello.txt"), "Hello, Cairn")?;
    contains(&podman.exec("cairn admin bucket list")?, "uploads")?;
    podman.exec("cairn check /etc/cairn/buckets")?;
    podman.exec("cairn admin apply -f /etc/cairn/buckets --apply")?;
    let read = |field: &str| podman.read(&format!("/data/credentials/default/uploads-credentials/{field}"));
    let own = Key { id: read("accessKeyID")?, secret: read("accessSecretKey")? };

    let link = podman.exec("cairn admin console")?;
    let ticket = link.trim().strip_prefix("http://localhost:9002/admin/sign-in#").context("the link is not for localhost")?;
    let form = format!("link={ticket}");
    let headers = format!("Origin: http://localhost\r\nContent-Length: {}\r\n", form.len());
    contains(&podman.request(CONSOLE_PORT, "POST /admin/sign-in", &headers, &form)?, "set-cookie: ")?;
    ensure!(!podman.logs()?.contains(&root.secret), "the log has the root key's secret");
    ensure!(podman.stop()? == Some(0), "it did not stop cleanly: {}", podman.logs()?);

    // A new container has the object and the bucket's key from the volume.
    podman.start(&arguments)?;
    contains(&capture(&mut aws(workspace, podman, &own, "s3 cp s3://uploads/hello.txt -"))?, "Hello, Cairn")
}

fn without_arguments(podman: &Podman) -> anyhow::Result<()> {
    let ports = ["--publish=127.0.0.1:9000:9000", "--publish=127.0.0.1:9002:9002"];
    podman.start(&[&ports[..], &["--read-only", "--volume=new:/data", NAME]].concat())?;
    contains(&podman.read("/data/root-credentials")?, "aws_secret_access_key")?;
    contains(&podman.request(9000, "GET /", "", "")?, "AccessDenied")?;
    contains(&podman.exec("cairn admin zone status")?, "/data/geneva")?;
    // The request has the host localhost, and its peer is the bridge.
    let refusal = podman.request(CONSOLE_PORT, "GET /sign-in", "", "")?;
    contains(&refusal, "403 Forbidden")?;
    contains(&refusal, "CAIRN_CONSOLE_PUBLISHED_ON_LOCALHOST")?;
    // Name resolution must work without system libraries. Nothing listens on this port of the container.
    let token = format!("--env=CAIRN_ADMIN_TOKEN={}", random_token());
    let mut remote = podman.command(&["exec", &token, "cairn"]);
    contains(&failure(capture(remote.args(["cairn", "status", "--admin-endpoint", "https://localhost:1"])))?, "refused")
}

/// The settings of the page's job for CI.
fn as_service(workspace: &Workspace, podman: &Podman) -> anyhow::Result<()> {
    let root = Key { id: "ci".to_owned(), secret: "only-for-this-job".to_owned() };
    let variables = root.variables().map(|(name, value)| format!("--env={name}={value}"));
    let others = ["--env=CAIRN_BUCKETS=uploads,media:public", "--publish=127.0.0.1:9000:9000", NAME].map(str::to_owned);
    podman.start(&[&variables[..], &others[..]].concat())?;
    capture(&mut aws(workspace, podman, &root, "s3 ls s3://uploads"))?;
    capture_with_input(&mut aws(workspace, podman, &root, "s3 cp - s3://media/hello.txt"), "Hello, Cairn")?;
    contains(&podman.request(9000, "GET /media/hello.txt", "", "")?, "Hello, Cairn")
}

/// Releases up to 0.5.0 had no default command, so each of their containers has arguments such as these.
fn with_own_arguments(podman: &Podman) -> anyhow::Result<()> {
    struct Case {
        user: u32,
        mount: &'static str,
        line: &'static str,
        /// The data directory, relative to the mount.
        data: &'static str,
    }
    let cases = [
        Case { user: USER, mount: "/cairn-data", line: "serve", data: "" },
        Case { user: USER, mount: "/data", line: "serve --data /data/cairn", data: "cairn" },
        Case { user: 1000, mount: "/data/own", line: "serve --config=/data/own/cairn.toml", data: "of-file" },
    ];
    for (number, Case { user, mount, line, data }) in cases.into_iter().enumerate() {
        let directory = podman.directory(&format!("released-{number}"))?;
        std::os::unix::fs::chown(&directory, Some(user), Some(user))?;
        std::fs::write(directory.join("cairn.toml"), "data = \"of-file\"\n")?;
        let options = [format!("--user={user}"), volume(&directory, mount), "--read-only".to_owned(), NAME.to_owned()];
        podman.start(&options.iter().map(String::as_str).chain(line.split(' ')).collect::<Vec<_>>())?;
        let zone = directory.join(data).join("geneva").metadata().with_context(|| format!("{line} has moved its store"))?;
        ensure!(zone.uid() == user, "{line} runs as the user {}", zone.uid());
    }
    Ok(())
}

fn volume(directory: &Path, mount: &str) -> String {
    format!("--volume={}:{mount}", directory.display())
}

fn with_unusable_mount(podman: &Podman) -> anyhow::Result<()> {
    let directory = podman.directory("of-root")?;
    std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o755))?;
    let mount = volume(&directory, "/data");
    let refusal = || failure(capture(podman.run().args(["--timeout=60", &mount, NAME])));
    contains(&refusal()?, "chown 65532:65532 /data")?;
    std::fs::create_dir(directory.join(".minio.sys"))?;
    contains(&refusal()?, "holds the data of a MinIO server")?;
    std::fs::remove_dir(directory.join(".minio.sys"))?;
    std::os::unix::fs::chown(&directory, Some(USER), Some(USER))?;
    podman.start(&[&mount, NAME])
}
