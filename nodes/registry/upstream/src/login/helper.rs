//! The protocol of Docker's credential helpers: `COMMAND get`, with the server's name as input, prints a JSON document.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use roadstead_config::Secret;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::Credentials;
use crate::refusal::printable;

/// Helpers ask metadata services and cloud APIs.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Longer than a token of any cloud.
const LARGEST: u64 = 64 << 10;

/// A helper's message for a server that it does not know, on which Docker goes on without a login.
const NOT_FOUND: &str = "credentials not found in native keychain";

/// The user name that marks the secret as an identity token.
const IDENTITY_TOKEN: &str = "<token>";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperDocument {
    #[serde(default)]
    username: String,
    #[serde(default)]
    secret: String,
}

/// Runs the helper. `Ok(None)`: it has no credentials for this server.
pub(super) async fn run(command: &Path, server: &str) -> Result<Option<Credentials>, String> {
    let failed = |reason: String| format!("credential helper {}: {reason}", command.display());
    let mut helper = Command::new(command);
    // A command of root may act as the storage's owner, but its helper needs root's files.
    if roadstead_util::root_acts_as_other_user() {
        helper.uid(0);
    }
    let running = helper
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let child = running.map_err(|error| failed(error.to_string()))?;
    let finished = tokio::time::timeout(TIMEOUT, finish(child, server)).await;
    let finished =
        finished.map_err(|_elapsed| failed(format!("no response within {TIMEOUT:?}")))?;
    match finished.map_err(|error| failed(error.to_string()))? {
        Ok(text) => parse(&text).map_err(failed),
        Err(text) if text.contains(NOT_FOUND) => Ok(None),
        Err(text) => Err(failed(printable(&text))),
    }
}

/// The output of a helper that succeeds, or else its message.
async fn finish(mut child: Child, server: &str) -> std::io::Result<Result<Vec<u8>, String>> {
    if let Some(mut input) = child.stdin.take() {
        // A helper for one server may not read the name.
        let _closed = input.write_all(server.as_bytes()).await;
    }
    let (output, errors) = (child.stdout.take(), child.stderr.take());
    let (output, errors) = tokio::join!(read(output), read(errors));
    let status = child.wait().await?;
    if status.success() {
        return Ok(Ok(output?));
    }
    // Docker's helpers print their errors to the standard output.
    let text = [output?, errors?].concat();
    let text = String::from_utf8_lossy(&text);
    Ok(Err(format!("{status}: {}", text.trim())))
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut text = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(LARGEST).read_to_end(&mut text).await?;
    }
    Ok(text)
}

fn parse(text: &[u8]) -> Result<Option<Credentials>, String> {
    // The parser's message could repeat a part of the secret.
    let document: HelperDocument = serde_json::from_slice(text).map_err(|_secret| {
        "its output is not a JSON document with Username and Secret".to_owned()
    })?;
    let HelperDocument { username, secret } = document;
    if secret.is_empty() {
        return Ok(None);
    }
    let secret = Secret::from(secret);
    Ok(Some(if username == IDENTITY_TOKEN {
        Credentials::IdentityToken(secret)
    } else {
        Credentials::Password {
            username,
            password: secret,
        }
    }))
}
