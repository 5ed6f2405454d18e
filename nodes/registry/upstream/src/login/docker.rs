//! The login that `docker login` has stored, for `roadstead --server`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use http::HeaderValue;
use serde::Deserialize;

use super::{Credentials, basic_login, helper};

/// Docker's `config.json`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, StoredLogin>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredLogin {
    /// `user:password` in Base64.
    auth: String,
}

fn header(encoded: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// The header `Authorization` for exactly this `host` or `host:port`, from a `config.json` or the credential helper that it
/// names. `None` if there is no login.
pub async fn docker_login(file: &Path, host: &str) -> Result<Option<HeaderValue>, String> {
    let text = match tokio::fs::read(file).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|error| format!("{}: {error}", file.display()))?,
    };
    // The parser's message may repeat a secret.
    let config: DockerConfig = serde_json::from_slice(&text)
        .map_err(|it| format!("{}: invalid at line {}", file.display(), it.line()))?;
    let name = config.cred_helpers.get(host).unwrap_or(&config.creds_store);
    if !name.is_empty() {
        let program = format!("docker-credential-{name}");
        return Ok(match helper::run(Path::new(&program), host).await? {
            Some(Credentials::Password { username, password }) => {
                Some(basic_login(&username, password.expose()))
            }
            Some(Credentials::IdentityToken(_)) | None => None,
        });
    }
    // Old releases of Docker store a URL.
    let is_host =
        |key: &str| key.rsplit("://").next().and_then(|it| it.split('/').next()) == Some(host);
    let mut stored = config.auths.iter().filter(|(_, it)| !it.auth.is_empty());
    let found = stored.find(|(key, _)| is_host(key));
    Ok(found.and_then(|(_, it)| header(&it.auth)))
}
