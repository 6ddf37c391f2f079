//! A client of Vault's transit engine. The plaintext is the 32 bytes of a master key, so Vault's own tools can unwrap it too.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_config::file::{read_secret_line, read_text};
use cairn_http::{Client, Limits};
use cairn_store::secrets::{MASTER_KEY_LENGTH, MasterKey};
use http::{HeaderValue, Request, Response, StatusCode};
use serde_json::{Value, json};
use zeroize::Zeroizing;

/// The start of every ciphertext of the transit engine.
const CIPHERTEXT_PREFIX: &str = "vault:v";
/// Size limit of a service account token.
const JWT_BYTES_MAX: u64 = 64 << 10;
/// How many characters of an error response a message repeats.
const EXPLANATION_MAX: usize = 300;

/// Why a key could not be wrapped or unwrapped. The message holds no secret.
#[derive(Debug)]
pub struct VaultError {
    pub message: String,
    /// Whether a retry can succeed without a change to the gateway's options or its master key file.
    pub is_temporary: bool,
}

impl VaultError {
    fn temporary(message: String) -> Self {
        Self { message, is_temporary: true }
    }

    pub(super) fn permanent(message: String) -> Self {
        Self { message, is_temporary: false }
    }
}

impl From<VaultError> for String {
    fn from(error: VaultError) -> Self {
        error.message
    }
}

/// How the client gets its token. The files are read for each session, because an agent or the kubelet replaces them.
pub(super) enum Login {
    Token(PathBuf),
    Given(Zeroizing<String>),
    Kubernetes { mount: String, role: String, jwt_file: PathBuf },
}

/// One transit key of one server.
pub struct Vault {
    /// For messages.
    pub(super) address: String,
    pub(super) client: Client,
    pub(super) namespace: Option<HeaderValue>,
    pub(super) mount: String,
    pub(super) key: String,
    pub(super) login: Login,
}

/// A client that has a token.
pub(super) struct Session<'a> {
    vault: &'a Vault,
    pub token: HeaderValue,
}

/// Whether a line of a master key file is meant as a wrapped key. Vault decides whether it is a valid one.
pub fn is_ciphertext(text: &str) -> bool {
    text.get(..CIPHERTEXT_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(CIPHERTEXT_PREFIX))
}

impl Vault {
    pub(super) const LIMITS: Limits = Limits::new(Duration::from_secs(10), 64 << 10);

    pub(super) async fn log_in(&self) -> Result<Session<'_>, VaultError> {
        let token = match &self.login {
            Login::Token(file) => {
                read_secret_line(file).map_err(|error| VaultError::temporary(format!("the Vault token {error}")))?
            }
            Login::Given(token) => token.clone(),
            Login::Kubernetes { mount, role, jwt_file } => {
                // This file is not read as a secret, whose permissions would be checked. Kubernetes mounts its default token
                // readable by all users of the pod.
                let jwt = read_text(jwt_file, JWT_BYTES_MAX)
                    .map_err(|error| VaultError::temporary(format!("the service account token {error}")))?;
                let body = json!({ "role": role, "jwt": jwt.trim() });
                self.post(&format!("auth/{mount}/login"), None, &body, "/auth/client_token").await?
            }
        };
        let mut token = HeaderValue::from_str(&token)
            .map_err(|_| VaultError::temporary("the Vault token has characters that no token has".to_owned()))?;
        token.set_sensitive(true);
        Ok(Session { vault: self, token })
    }

    /// Continues a session that began with a Kubernetes login. Returns `None` for other logins, so that the caller reads a token
    /// file again.
    pub(super) fn resume(&self, token: HeaderValue) -> Option<Session<'_>> {
        matches!(self.login, Login::Kubernetes { .. }).then_some(Session { vault: self, token })
    }

    /// Sends a request, and returns the string at `pointer` in the response.
    async fn post(
        &self,
        path: &str,
        token: Option<&HeaderValue>,
        body: &Value,
        pointer: &str,
    ) -> Result<Zeroizing<String>, VaultError> {
        let address = &self.address;
        // Vault Agent and Vault Proxy can be set to require `X-Vault-Request`.
        let mut request =
            Request::post(format!("/v1/{path}")).header("content-type", "application/json").header("x-vault-request", "true");
        for (name, value) in [("x-vault-token", token), ("x-vault-namespace", self.namespace.as_ref())] {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        let request = request.body(Bytes::from(body.to_string())).map_err(|error| VaultError::permanent(error.to_string()))?;
        let response = self.client.send(request).await.map_err(|error| {
            let advice = if matches!(error, cairn_http::Error::Tls(_)) { ". Check vault.address and vault.ca" } else { "" };
            VaultError::temporary(format!("cannot reach Vault at {address}: {error}{advice}"))
        })?;
        if !response.status().is_success() {
            return Err(self.refusal(path, &response));
        }
        let mut document: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        match document.pointer_mut(pointer).map(Value::take) {
            Some(Value::String(text)) => Ok(Zeroizing::new(text)),
            _ => Err(VaultError::permanent(format!("the response of {address} to {path} lacks {pointer}. Check vault.address"))),
        }
    }

    fn refusal(&self, path: &str, response: &Response<Bytes>) -> VaultError {
        let status = response.status();
        let is_login = path.starts_with("auth/");
        let (is_temporary, advice) = match status {
            StatusCode::FORBIDDEN if is_login => {
                (true, "Check the auth method's mount and configuration, and the role's service account and audience")
            }
            StatusCode::FORBIDDEN => (true, "Check that the token is valid, and that its policy allows `update` on that path"),
            StatusCode::BAD_REQUEST if is_login => (false, "Check vault.kubernetes_role"),
            StatusCode::BAD_REQUEST => (false, "Check vault.address, and that vault.transit_key is the key that wraps the file"),
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
                (false, "Check vault.address, vault.namespace and the mount")
            }
            _ if status.is_redirection() => (true, "Cairn follows no redirect, so set vault.address to the active server"),
            _ => (true, "Check that Vault is running and unsealed"),
        };
        let address = &self.address;
        let explanation = explanation(response.body());
        VaultError { message: format!("Vault at {address} returned {status} for {path}{explanation}. {advice}"), is_temporary }
    }
}

/// Vault's messages in an error response, on one line. Any other body is left out, because it may repeat the request.
fn explanation(body: &[u8]) -> String {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    let messages = document["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let line = messages.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    let line: String = line.chars().filter(|character| !character.is_control()).take(EXPLANATION_MAX).collect();
    if line.is_empty() { line } else { format!(": {}", line.trim_end_matches('.')) }
}

impl Session<'_> {
    async fn transit(&self, operation: &str, body: &Value, pointer: &str) -> Result<Zeroizing<String>, VaultError> {
        let Vault { mount, key, .. } = self.vault;
        self.vault.post(&format!("{mount}/{operation}/{key}"), Some(&self.token), body, pointer).await
    }

    pub(super) async fn unwrap(&self, ciphertext: &str) -> Result<MasterKey, VaultError> {
        let plaintext = self.transit("decrypt", &json!({ "ciphertext": ciphertext }), "/data/plaintext").await?;
        let bytes = Zeroizing::new(BASE64.decode(&*plaintext).unwrap_or_default());
        let key = <[u8; MASTER_KEY_LENGTH]>::try_from(bytes.as_slice()).map_err(|_| {
            VaultError::permanent(format!(
                "it wraps {} bytes, but a master key has {MASTER_KEY_LENGTH}. Wrap keys with `cairn master-key-file wrap`",
                bytes.len()
            ))
        })?;
        Ok(MasterKey::new(Zeroizing::new(key)))
    }

    /// Returns a ciphertext only after Vault has unwrapped it again, because it may become the only copy of the key.
    pub(super) async fn wrap(&self, key: &MasterKey) -> Result<String, VaultError> {
        let ciphertext =
            self.transit("encrypt", &json!({ "plaintext": BASE64.encode(key.expose()) }), "/data/ciphertext").await?;
        let is_one_word = ciphertext.bytes().all(|byte| byte.is_ascii_graphic());
        if !(is_ciphertext(&ciphertext) && is_one_word) || self.unwrap(&ciphertext).await?.id() != key.id() {
            return Err(VaultError::permanent(format!("Vault at {} returned an unusable ciphertext", self.vault.address)));
        }
        Ok(ciphertext.to_string())
    }
}
