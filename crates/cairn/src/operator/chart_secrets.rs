//! The hidden command `cairn chart-secrets`, which the Helm chart's hook runs. It generates the values of the chart's Secrets.

use std::time::Duration;

use cairn_disk::{Environment, Random};
use cairn_engines::ServeError;
use cairn_operator::OperatorError;
use cairn_operator::generated::{Generated, Generator, Metadata};
use cairn_store::administration::Credentials;
use clap::Args;
use rcgen::{ExtendedKeyUsagePurpose, Issuer, KeyPair};

use crate::certificates::{Template, failed};
use crate::limits::days;

const CERTIFICATE_LIFETIME: Duration = days(3650);

/// The options of `cairn chart-secrets`.
#[derive(Debug, Clone, Args)]
pub struct ChartSecretsOptions {
    /// Secret for the root key
    #[arg(long, value_name = "NAME")]
    root_key: Option<String>,
    /// Secret for the admin API's token
    #[arg(long, value_name = "NAME")]
    admin_token: Option<String>,
    /// Secret for the admin API's certificate
    #[arg(long, value_name = "NAME")]
    admin_tls: Option<String>,
    /// Service of the admin API. The certificate has its DNS names, and its deletion deletes the token and the certificate
    #[arg(long, value_name = "NAME")]
    admin_service: String,
    /// Labels and annotations of the Secrets
    #[arg(long, value_name = "JSON", value_parser = |text: &str| serde_json::from_str::<Metadata>(text))]
    metadata: Metadata,
}

/// Provides each Secret that the options name.
pub fn run(options: ChartSecretsOptions) -> Result<(), ServeError> {
    super::block_on(async { provide(options).await.map_err(|OperatorError(message)| ServeError(message)) })
}

async fn provide(options: ChartSecretsOptions) -> Result<(), OperatorError> {
    let Environment { random, clock, .. } = Environment::real();
    let generator = Generator::connect(options.metadata, &random_hex::<8>(&*random)).await?;
    let service = options.admin_service;
    if let Some(name) = options.root_key {
        let key = Credentials::generate(&*random);
        let secret = String::from_utf8_lossy(key.secret.expose()).into_owned();
        let groups = vec![vec![("accessKeyID", key.access_key_id.clone())], vec![("secretAccessKey", secret)]];
        // The store outlives the release, and so must its key.
        generator.provide(&Generated { name, kind: "Opaque", groups, owner: None }).await?;
    }
    if let Some(name) = options.admin_token {
        let groups = vec![vec![("tokens", format!("operator {}\n", random_hex::<32>(&*random)))]];
        generator.provide(&Generated { name, kind: "Opaque", groups, owner: Some(service.clone()) }).await?;
    }
    if let Some(name) = options.admin_tls {
        let files = certificate(&service, generator.namespace(), clock.wall()).map_err(|error| OperatorError(failed(error)))?;
        generator.provide(&Generated { name, kind: "kubernetes.io/tls", groups: vec![files], owner: Some(service) }).await?;
    }
    Ok(())
}

fn random_hex<const BYTES: usize>(random: &dyn Random) -> String {
    let mut bytes = [0; BYTES];
    random.fill(&mut bytes);
    hex::encode(bytes)
}

/// Issues the Service's certificate from a new CA, whose key is discarded.
fn certificate(service: &str, namespace: &str, now: Duration) -> Result<Vec<(&'static str, String)>, rcgen::Error> {
    let authority = Template { unit: &format!("CA of {service}"), now, lifetime: CERTIFICATE_LIFETIME }.authority()?;
    let authority_key = KeyPair::generate()?;
    let authority_pem = authority.self_signed(&authority_key)?.pem();
    // localhost is for `kubectl port-forward`.
    let mut names = vec!["localhost".to_owned(), service.to_owned()];
    names.extend(["", ".svc", ".svc.cluster.local"].map(|suffix| format!("{service}.{namespace}{suffix}")));
    let template = Template { unit: service, now, lifetime: CERTIFICATE_LIFETIME };
    let leaf = template.leaf(names, vec![ExtendedKeyUsagePurpose::ServerAuth])?;
    let key = KeyPair::generate()?;
    let pem = leaf.signed_by(&key, &Issuer::new(authority, authority_key))?.pem();
    Ok(vec![("ca.crt", authority_pem), ("tls.crt", pem), ("tls.key", key.serialize_pem())])
}
