//! `cairn admin remote`.

use std::path::{Path, PathBuf};

use cairn_admin_api::{Credentials, Empty, Failure, NewRemote, Remote, Secret};
use clap::Subcommand;

use crate::output::Output;
use crate::render::{row, table_of};
use crate::{Client, ClientResult, encode};

/// The subcommands of `cairn admin remote`.
#[derive(Debug, Clone, Subcommand)]
pub enum RemoteCommand {
    /// Define an outside service, such as the source of an import
    ///
    /// The access key comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from --credentials. The gateway checks it, and
    /// stores the secret encrypted.
    Add {
        /// The remote's name
        name: String,
        /// The URL of its S3 API, such as https://minio.example:9000
        #[allow(rustdoc::bare_urls, reason = "this is help text")]
        #[arg(long, value_name = "URL")]
        s3: String,
        /// A file with the access key: an AWS credentials file, lines like AWS_ACCESS_KEY_ID=..., or MinIO's JSON. "-" is
        /// standard input
        #[arg(long, value_name = "FILE")]
        credentials: Option<PathBuf>,
        /// The region in signatures [default: us-east-1]
        #[arg(long)]
        region: Option<String>,
        /// The CA certificates that verify the remote, in PEM [default: those of the gateway's system]
        #[arg(long, value_name = "FILE")]
        remote_ca: Option<PathBuf>,
        /// Replace the remote of this name, for example to change its key
        #[arg(long)]
        replace: bool,
    },
    /// List the remotes, without their secrets
    List,
    /// Remove a remote, and the records of its complete imports; their buckets stay
    Remove {
        /// The remote's name
        name: String,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: RemoteCommand) -> ClientResult<()> {
    match command {
        RemoteCommand::Add { name, s3, credentials, region, remote_ca, replace } => {
            let ca = remote_ca.map(|file| cairn_config::file::read_pem(&file).map(|pem| pem.to_string())).transpose();
            let (ca, credentials) = (ca.map_err(Failure::invalid)?, read_credentials(credentials.as_deref())?);
            let added: Remote = client.post("/v1/remotes", &NewRemote { name, s3, region, ca, credentials, replace }).await?;
            output.result(&added, || format!("Added the remote {0}. Next: cairn admin import plan {0}\n", added.name))
        }
        RemoteCommand::List => output.list(client.list("/v1/remotes").await?, |remotes: &[Remote]| {
            table_of(remotes, "No remotes.\n", ["NAME", "URL", "REGION", "ACCESS KEY"], |remote| {
                row([&remote.name, &remote.s3, &remote.region, &remote.access_key_id])
            })
        }),
        RemoteCommand::Remove { name } => {
            let removed: Empty = client.delete(&format!("/v1/remotes/{}", encode(&name))).await?;
            output.result(&removed, || format!("Removed the remote {name}.\n"))
        }
    }
}

fn read_credentials(file: Option<&Path>) -> ClientResult<Credentials> {
    let Some(file) = file else {
        let variables = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        let pairs = variables.into_iter().filter_map(|name| Some((name.to_owned(), cairn_config::variable(name)?)));
        return select(&pairs.collect::<Vec<_>>()).map_err(|cause| {
            Failure::invalid(format!(
                "the environment {cause}. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass --credentials FILE"
            ))
        });
    };
    select(&pairs(&super::read_document(file)?)).map_err(|cause| Failure::invalid(format!("{} {cause}", file.display())))
}

/// The names and values of a JSON object, an INI file or a list of shell variables.
fn pairs(text: &str) -> Vec<(String, String)> {
    if let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(text) {
        return fields.into_iter().filter_map(|(name, value)| Some((name, value.as_str()?.to_owned()))).collect();
    }
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let pair = |(name, value): (&str, &str)| {
        let value = value.split_once(" #").map_or(value, |(value, _)| value).trim().trim_matches(['"', '\'']);
        (name.split_whitespace().last().unwrap_or_default().to_owned(), value.to_owned())
    };
    lines.filter_map(|line| line.split_once('=')).map(pair).collect()
}

fn select(pairs: &[(String, String)]) -> Result<Credentials, &'static str> {
    let values = |names: &[&str]| -> Vec<String> {
        let is_named = |name: &str| names.contains(&name.to_ascii_lowercase().replace('_', "").trim_start_matches("aws"));
        pairs.iter().filter(|(name, value)| is_named(name) && !value.is_empty()).map(|(_, value)| value.clone()).collect()
    };
    let ids = values(&["accesskeyid", "accesskey", "miniorootuser"]);
    let secrets = values(&["secretaccesskey", "secretkey", "miniorootpassword"]);
    match (ids.as_slice(), secrets.as_slice()) {
        _ if !values(&["sessiontoken"]).is_empty() => Err("has temporary credentials, which would expire during an import"),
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
