//! `cairn admin remote`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use cairn_admin_api::{
    AddedRemote, Credentials, Failure, KafkaTopic, NewRemote, Page, Remote, RemoteChange, RemoteGrant, Secret, TenantFilter,
    endpoints,
};
use cairn_config::command::option;
use clap::{ArgGroup, Args, Subcommand};

use super::DEFAULT_TENANT;
use super::existing::{Existing, Found};
use crate::arguments::any_count;
use crate::output::Output;
use crate::render::facts::{Facts, names};
use crate::render::{number, row, table_of};
use crate::{Client, ClientResult};

/// The arguments of `cairn admin remote create`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("kind").required(true)))]
#[allow(rustdoc::bare_urls, reason = "this is help text")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct AddArguments {
    /// The remote's name
    name: String,
    /// The URL of an S3 API, such as https://minio.example:9000
    #[arg(long, value_name = "URL", group = "kind", help_heading = "S3")]
    s3: Option<String>,
    /// A file with the access key: an AWS credentials file, lines like AWS_ACCESS_KEY_ID=..., or MinIO's JSON. "-" is
    /// standard input [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["webhook", "kafka"], help_heading = "S3")]
    credentials: Option<PathBuf>,
    /// The region in signatures [default: us-east-1]
    #[arg(long, conflicts_with_all = ["webhook", "kafka"], help_heading = "S3")]
    region: Option<String>,
    /// Put the bucket into the host name instead of the path, as some services require
    #[arg(long, conflicts_with_all = ["webhook", "kafka"], help_heading = "S3")]
    virtual_hosted: bool,
    /// Let a tenant replicate to this bucket of the remote; a final * stands for any text. Repeat it for more
    #[arg(long, value_name = "[TENANT=]BUCKET", conflicts_with_all = ["webhook", "kafka"], help_heading = "S3")]
    allow: Vec<String>,
    /// Replicate no tags, for a service that rejects them, such as Backblaze B2
    #[arg(long, conflicts_with_all = ["webhook", "kafka"], help_heading = "S3")]
    omit_tags: bool,
    /// The URL that receives events
    #[arg(long, value_name = "URL", group = "kind", help_heading = "Webhook")]
    webhook: Option<String>,
    /// The most events in one request [default: 1]
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["s3", "kafka"], help_heading = "Webhook")]
    #[arg(value_parser = cairn_config::value::count_in(0..=u32::MAX))]
    events_per_request: Option<u32>,
    /// The bootstrap servers, such as kafka-1.example:9092,kafka-2.example:9092
    #[arg(long, value_name = "BROKERS", group = "kind", help_heading = "Kafka")]
    kafka: Option<String>,
    /// The topic, which must exist [default: the remote's name]
    #[arg(long, conflicts_with_all = ["s3", "webhook"], help_heading = "Kafka")]
    topic: Option<String>,
    /// Connect with TLS; --remote-ca implies it
    #[arg(long, conflicts_with_all = ["s3", "webhook"], help_heading = "Kafka")]
    tls: bool,
    /// Authenticate with PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512
    #[arg(long, value_name = "MECHANISM", conflicts_with_all = ["s3", "webhook"], help_heading = "Kafka")]
    sasl: Option<String>,
    /// The user for --sasl
    #[arg(long, conflicts_with_all = ["s3", "webhook"], help_heading = "Kafka")]
    username: Option<String>,
    /// A file with the password for --sasl, or with a webhook's signing secret. "-" is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "s3")]
    secret_file: Option<PathBuf>,
    /// Let this tenant send events to the remote; * is every tenant. Repeat it for more [default: the default tenant]
    #[arg(long, conflicts_with = "s3")]
    tenant: Vec<String>,
    /// The most changes that wait for the remote in each catalog database [default: 1000000]
    #[arg(long, value_name = "COUNT", value_parser = any_count)]
    backlog_limit: Option<u64>,
    /// The CA certificates that verify the remote, in PEM [default: those of the gateway's system]
    #[arg(long, value_name = "FILE")]
    remote_ca: Option<PathBuf>,
    #[command(flatten)]
    existing: Existing,
    /// Replace the whole definition of the remote of this name; `remote set` changes only what it names
    #[arg(long, conflicts_with = Existing::ID)]
    replace: bool,
}

impl AddArguments {
    fn request(self) -> ClientResult<NewRemote> {
        let Self { name, s3, region, webhook, events_per_request, tls, sasl, username, backlog_limit, replace, .. } = self;
        let ca = self.remote_ca.map(|file| cairn_config::file::read_pem(&file).map(|pem| pem.to_string())).transpose();
        let mut allow = grants(self.allow, self.tenant);
        if allow.is_empty() && s3.is_none() {
            // Without `--tenant`, the default tenant may send events to a webhook or a Kafka topic.
            allow.push(RemoteGrant { tenant: None, bucket: None });
        }
        let topic = self.topic.unwrap_or_else(|| name.clone());
        Ok(NewRemote {
            ca: ca.map_err(Failure::invalid)?,
            credentials: if s3.is_some() { Some(read_credentials(self.credentials.as_deref())?) } else { None },
            kafka: self.kafka.map(|brokers| KafkaTopic { brokers, topic, tls, sasl, username }),
            secret: self.secret_file.as_deref().map(super::read_file).transpose()?.map(Secret),
            virtual_hosted: self.virtual_hosted,
            omit_tags: self.omit_tags,
            if_missing: self.existing.is_ignored,
            name,
            s3,
            region,
            webhook,
            events_per_request,
            allow,
            backlog_limit,
            replace,
        })
    }
}

/// The arguments of `cairn admin remote set`.
#[derive(Debug, Clone, Args)]
pub struct SetArguments {
    /// The remote's name
    name: String,
    /// The URL of the S3 API
    #[arg(long, value_name = "URL", help_heading = "S3")]
    s3: Option<String>,
    /// A file with the new access key, as for `remote create`. Without FILE, it is AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    #[expect(clippy::option_option, reason = "clap's form of an option whose value is optional")]
    credentials: Option<Option<PathBuf>>,
    /// The region in signatures
    #[arg(long, help_heading = "S3")]
    region: Option<String>,
    /// Whether the bucket goes into the host name instead of the path
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "S3")]
    #[arg(value_parser = cairn_config::value::boolean)]
    virtual_hosted: Option<bool>,
    /// Whether replicas get no tags
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "S3")]
    #[arg(value_parser = cairn_config::value::boolean)]
    omit_tags: Option<bool>,
    /// Also let a tenant replicate to this bucket. Repeat it for more
    #[arg(long, value_name = "[TENANT=]BUCKET", help_heading = "S3")]
    allow: Vec<String>,
    /// Remove a grant of --allow
    #[arg(long, value_name = "[TENANT=]BUCKET", help_heading = "S3")]
    disallow: Vec<String>,
    /// The URL that receives events
    #[arg(long, value_name = "URL", help_heading = "Webhook")]
    webhook: Option<String>,
    /// The most events in one request
    #[arg(long, value_name = "COUNT", help_heading = "Webhook")]
    #[arg(value_parser = cairn_config::value::count_in(0..=u32::MAX))]
    events_per_request: Option<u32>,
    /// The bootstrap servers
    #[arg(long, value_name = "BROKERS", help_heading = "Kafka")]
    kafka: Option<String>,
    /// A file with the new password for SASL, or with a webhook's new signing secret. "-" is standard input
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Also let this tenant send events to the remote. Repeat it for more
    #[arg(long)]
    tenant: Vec<String>,
    /// Remove a grant of --tenant
    #[arg(long, value_name = "TENANT")]
    remove_tenant: Vec<String>,
    /// The most changes that wait for the remote in each catalog database
    #[arg(long, value_name = "COUNT", value_parser = any_count)]
    backlog_limit: Option<u64>,
    /// The CA certificates that verify the remote, in PEM
    #[arg(long, value_name = "FILE")]
    remote_ca: Option<PathBuf>,
    /// Verify the remote with the CA certificates of the gateway's system
    #[arg(long, conflicts_with = "remote_ca")]
    system_ca: bool,
}

impl SetArguments {
    fn request(self) -> ClientResult<endpoints::ChangeRemote> {
        let Self { s3, region, virtual_hosted, webhook, events_per_request, kafka: brokers, backlog_limit, .. } = self;
        let ca = self.remote_ca.map(|file| cairn_config::file::read_pem(&file).map(|pem| pem.to_string())).transpose();
        let change = RemoteChange {
            credentials: self.credentials.map(|file| read_credentials(file.as_deref())).transpose()?,
            secret: self.secret_file.as_deref().map(super::read_file).transpose()?.map(Secret),
            ca: match ca.map_err(Failure::invalid)? {
                // In the admin API, an empty text selects the CA certificates of the gateway's system.
                None if self.system_ca => Some(String::new()),
                given => given,
            },
            allow: grants(self.allow, self.tenant),
            omit_tags: self.omit_tags,
            disallow: grants(self.disallow, self.remove_tenant),
            s3,
            region,
            virtual_hosted,
            webhook,
            events_per_request,
            brokers,
            backlog_limit,
        };
        Ok(endpoints::ChangeRemote(self.name, change))
    }
}

fn grants(buckets: Vec<String>, tenants: Vec<String>) -> Vec<RemoteGrant> {
    let buckets = buckets.into_iter().map(|text| match text.split_once('=') {
        Some((tenant, bucket)) => RemoteGrant { tenant: Some(tenant.to_owned()), bucket: Some(bucket.to_owned()) },
        None => RemoteGrant { tenant: None, bucket: Some(text) },
    });
    buckets.chain(tenants.into_iter().map(|tenant| RemoteGrant { tenant: Some(tenant), bucket: None })).collect()
}

fn allowed(remote: &Remote) -> String {
    let mut grants = Vec::new();
    for grant in &remote.allow {
        let parts: Vec<&str> = grant.tenant.iter().chain(&grant.bucket).map(String::as_str).collect();
        grants.push(parts.join("="));
    }
    if grants.is_empty() { "-".to_owned() } else { grants.join(", ") }
}

fn added(done: &str, AddedRemote { remote, secret, problem, warnings }: &AddedRemote) -> String {
    let name = &remote.name;
    let arn = &remote.arn;
    let allowed = allowed(remote);
    let mut text = match remote.kind.as_str() {
        "s3" if remote.allow.is_empty() => format!("{done} the remote {name}. Next: cairn admin import start {name} --dry-run\n"),
        "s3" => {
            format!("{done} the remote {name}.\nRole for replication: {arn}\nTenants and their destination buckets: {allowed}\n")
        }
        _ => format!("{done} the remote {name}.\nARN for notifications: {arn}\nTenants that may use it: {allowed}\n"),
    };
    if remote.kind != "s3" {
        let _ = writeln!(text, "To subscribe a bucket: cairn admin bucket set BUCKET --notify {name}");
    }
    if remote.omit_tags {
        text += "Replicas get no tags.\n";
    }
    if let Some(Secret(secret)) = secret {
        let _ = writeln!(text, "Signing secret, shown only now: {secret}");
    }
    if let Some(problem) = problem {
        let _ = writeln!(
            text,
            "\nWarning: the test event was not accepted, because {problem}. Events will wait until it accepts them."
        );
    }
    for warning in warnings {
        let _ = writeln!(text, "Warning: {warning}, so its changes wait. See `cairn admin remote set --help` to allow it.");
    }
    text
}

/// The subcommands of `cairn admin remote`.
#[derive(Debug, Clone, Subcommand)]
pub enum RemoteCommand {
    /// Define an outside service: an S3 service for imports and replication, or a webhook or Kafka topic for events
    ///
    /// The gateway connects to it first, and stores its secret encrypted. `cairn admin bucket set BUCKET --notify NAME` then
    /// sends a bucket's events to a webhook or a topic.
    Create(Box<AddArguments>),
    /// Change some settings of a remote, and keep the others
    Set(Box<SetArguments>),
    /// List the remotes, without their secrets
    List,
    /// Show a remote with the buckets and imports that use it
    Show {
        /// The remote's name
        name: String,
    },
    /// Delete a remote, and the records of its complete imports; their buckets stay
    Delete {
        /// The remote's name
        name: String,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: RemoteCommand) -> ClientResult<()> {
    match command {
        RemoteCommand::Create(arguments) => {
            let existing = arguments.existing;
            let request = arguments.request()?;
            let Some(remote) = existing.accept(client.call(endpoints::AddRemote(request.clone())).await)? else {
                return reuse(client, output, request).await;
            };
            output.result(&remote, || added("Added", &remote))
        }
        RemoteCommand::Set(arguments) => {
            let remote = client.call(arguments.request()?).await?;
            output.result(&remote, || added("Changed", &remote))
        }
        RemoteCommand::List => {
            output.list(client.list(endpoints::ListRemotes(Page::default())).await?, |remotes: &[Remote]| {
                table_of(remotes, "No remotes.\n", ["NAME", "KIND", "ADDRESS", "USER", "ARN", "ALLOWS"], |remote| {
                    row([
                        &remote.name,
                        &remote.kind,
                        &remote.address,
                        remote.user.as_deref().unwrap_or("-"),
                        &remote.arn,
                        &allowed(remote),
                    ])
                })
            })
        }
        RemoteCommand::Show { name } => show(client, output, &name).await,
        RemoteCommand::Delete { name } => {
            let removed = client.call(endpoints::RemoveRemote(name.clone())).await?;
            let discarded = removed.discarded.iter().map(|events| format!("This has discarded {events}.\n"));
            output.result(&removed, || std::iter::once(format!("Removed the remote {name}.\n")).chain(discarded).collect())
        }
    }
}

async fn find(client: &Client, name: &str) -> ClientResult<Remote> {
    let remotes = client.list(endpoints::ListRemotes(Page::default())).await?;
    remotes.into_iter().find(|remote| remote.name == name).ok_or_else(|| super::not_found("remote", name))
}

/// Reports how an existing remote differs from `wanted`. The gateway has already checked that the connection settings and the
/// secret are the same.
async fn reuse(client: &Client, output: Output, wanted: NewRemote) -> ClientResult<()> {
    let remote = find(client, &wanted.name).await?;
    let mut found = Found::new("remote", &remote.name);
    for RemoteGrant { tenant, bucket } in &wanted.allow {
        let tenant = tenant.as_deref().unwrap_or(DEFAULT_TENANT);
        let covers =
            |grant: &RemoteGrant| [Some(tenant), Some("*")].contains(&grant.tenant.as_deref()) && grant.bucket == *bucket;
        if !remote.allow.iter().any(covers) {
            found.differs(&match bucket {
                Some(bucket) => option("--allow", &format!("{tenant}={bucket}")),
                None => option("--tenant", tenant),
            });
        }
    }
    if let Some(limit) = wanted.backlog_limit.filter(|limit| *limit != remote.backlog_limit) {
        found.differs(&option("--backlog-limit", &number(limit)));
    }
    if wanted.omit_tags && !remote.omit_tags {
        found.differs(" --omit-tags on");
    }
    found.warn(output, &format!("remote set {}", remote.name));
    found.print(output, &remote)
}

async fn show(client: &Client, output: Output, name: &str) -> ClientResult<()> {
    let remote = &find(client, name).await?;
    let mut facts = Facts::default();
    facts
        .add("Remote", name)
        .add("Kind", &remote.kind)
        .add("Address", &remote.address)
        .optional("User", remote.user.as_ref())
        .add("ARN", &remote.arn)
        .add("Allows", allowed(remote))
        .add("Backlog limit", number(remote.backlog_limit))
        .add("CA", if remote.has_ca { "its own" } else { "the system's" })
        .optional("Tags", remote.omit_tags.then_some("omitted"));
    facts.fetched("Receives from", client.list(endpoints::ListQueues(TenantFilter::default())).await, |all| {
        names(all.iter().filter(|queue| queue.remote == name).map(|queue| &queue.bucket))
    });
    facts.fetched("Imports", client.list(endpoints::ListImports(Page::default())).await, |all| {
        names(all.iter().filter(|import| import.remote == name).map(|import| &import.bucket))
    });
    output.result(remote, || facts.text())
}

pub(super) fn read_credentials(file: Option<&Path>) -> ClientResult<Credentials> {
    let Some(file) = file else {
        let variables = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        let pairs = variables.into_iter().filter_map(|name| Some((name.to_owned(), cairn_config::variable(name)?)));
        return select(&pairs.collect::<Vec<_>>()).map_err(|cause| {
            Failure::invalid(format!(
                "the environment {cause}. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass --credentials FILE"
            ))
        });
    };
    let found = if file.is_dir() {
        // Kubernetes mounts a Secret as a directory with a file for each key.
        let read = |name: &str| Ok((name.to_owned(), super::read_file(&file.join(name))?.trim().to_owned()));
        ["accessKeyID", "secretAccessKey"].into_iter().map(read).collect::<ClientResult<_>>()?
    } else {
        pairs(&super::read_file(file)?)
    };
    select(&found).map_err(|cause| Failure::invalid(format!("{} {cause}", file.display())))
}

/// The names and values of a JSON object, an INI file or a list of shell variables.
fn pairs(text: &str) -> Vec<(String, String)> {
    if let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(text) {
        return fields.into_iter().filter_map(|(name, value)| Some((name, value.as_str()?.to_owned()))).collect();
    }
    let mut pairs = Vec::new();
    for line in text.lines().map(str::trim) {
        if line.starts_with(['#', ';']) {
            continue;
        }
        let Some((left, right)) = line.split_once('=') else { continue };
        // A word such as `export` can precede the name.
        let name = left.split_whitespace().last().unwrap_or_default();
        let before_comment = right.split_once(" #").map_or(right, |(value, _)| value);
        let value = before_comment.trim().trim_matches(['"', '\'']);
        pairs.push((name.to_owned(), value.to_owned()));
    }
    pairs
}

/// Finds the one access key among `pairs`. Names are compared without case, underscores and a leading `AWS`.
fn select(pairs: &[(String, String)]) -> Result<Credentials, &'static str> {
    let values = |names: &[&str]| -> Vec<String> {
        let is_named = |name: &str| names.contains(&name.to_ascii_lowercase().replace('_', "").trim_start_matches("aws"));
        pairs.iter().filter(|(name, value)| is_named(name) && !value.is_empty()).map(|(_, value)| value.clone()).collect()
    };
    let ids = values(&["accesskeyid", "accesskey", "miniorootuser"]);
    let secrets = values(&["secretaccesskey", "secretkey", "miniorootpassword"]);
    if !values(&["sessiontoken"]).is_empty() {
        return Err("has temporary credentials, which would expire");
    }
    match (ids.as_slice(), secrets.as_slice()) {
        ([id], [secret]) => Ok(Credentials { access_key_id: id.clone(), secret_access_key: Secret(secret.clone()) }),
        ([], _) | (_, []) => Err("has no access key ID with a secret access key"),
        _ => Err("has several access keys; keep only the remote's"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_people_save_them() {
        for text in [
            "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = se=cret\r\n",
            "# old\nexport AWS_ACCESS_KEY_ID='id'\nexport AWS_SECRET_ACCESS_KEY=\"se=cret\" # the source\n",
            r#"{"url":"https://minio.example","accessKey":"id","secretKey":"se=cret","api":"s3v4"}"#,
            "MINIO_ROOT_USER=id\nMINIO_ROOT_PASSWORD=se=cret\n",
        ] {
            let found = select(&pairs(text)).unwrap();
            assert_eq!((&*found.access_key_id, &*found.secret_access_key.0), ("id", "se=cret"), "{text}");
        }
        let profile = "aws_access_key_id=a\naws_secret_access_key=b\n";
        assert!(select(&pairs(&profile.repeat(2))).unwrap_err().contains("several"));
        assert!(select(&pairs(&format!("{profile}aws_session_token=c"))).unwrap_err().contains("temporary"));
        assert!(select(&pairs("aws_access_key_id=a")).unwrap_err().contains("no access key"));
    }
}
