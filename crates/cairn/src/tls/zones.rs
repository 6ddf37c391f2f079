//! Reloads the certificates with which a gateway connects to SeaweedFS.

use std::sync::Arc;

use cairn_config::tls::client_config;
use cairn_engines::ServeError;
use tokio_rustls::rustls::ClientConfig;

use super::{Certificates, Contents, Files, Loaded, Reloadable, certificates};
use crate::config::{TlsFiles, ZoneSettings};
use crate::doctor::certificate::validity;
use crate::foundation::Foundation;

/// Makes each protocol that has a client certificate follow its files. The caller must reload what this returns.
pub fn follow(foundation: &mut Foundation, configured: &[ZoneSettings]) -> Result<Vec<Arc<dyn Reloadable>>, ServeError> {
    let mut all: Vec<Arc<dyn Reloadable>> = Vec::new();
    let Foundation::Clusters(settings) = foundation else { return Ok(all) };
    for (zone, given) in settings.zones.iter_mut().zip(configured.iter().filter_map(|zone| zone.cluster.as_ref())) {
        let cluster = &mut zone.cluster;
        for (protocol, tls, files) in
            [("grpc", &mut cluster.grpc_tls, &given.grpc_tls), ("https", &mut cluster.http_tls, &given.https_tls)]
        {
            let (Some(tls), TlsFiles { ca, cert: Some(certificate), key: Some(key), .. }) = (tls, files.clone()) else {
                continue;
            };
            let files = Files { certificate, key, client_ca: ca };
            let loaded = Certificates::with(format!("{}/{protocol}", zone.name), files, Box::new(build));
            let loaded = Arc::new(loaded.map_err(|message| ServeError(format!("zone {}: {message}", zone.name)))?);
            all.push(loaded.clone());
            tls.config = Arc::new(move || loaded.in_use());
        }
    }
    Ok(all)
}

fn build(contents: &Contents, files: &Files) -> Result<Loaded<ClientConfig>, String> {
    let identity = (files.certificate.as_path(), files.key.as_path());
    let config = client_config(files.client_ca.as_deref(), Some(identity)).map_err(|error| error.to_string())?;
    let validity = contents.0.first().and_then(|pem| validity(certificates(pem).ok()?.first()?));
    Ok(Loaded { config: Arc::new(config), validity, client_cas: Vec::new() })
}
