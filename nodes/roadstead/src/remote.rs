//! `roadstead --server`: has a registry run this command line, and prints its output.

use std::io::{self, IsTerminal as _, Write as _};
use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, Error, Result, anyhow, bail};
use http::{HeaderValue, Response, StatusCode, Uri};
use roadstead_config::remote_variables;
use roadstead_http_client::{Client, ClientOptions, Incoming, Proxies, TlsTrust};
use roadstead_mirror::{basic_login, docker_login};
use roadstead_server::remote::{self, COMMAND_HEADER, CommandEvent, PROGRESS_HEADER, SILENCE};
use serde_json::Value;
use tokio::time::timeout;

use crate::command_line::options::UsageError;
use crate::output::{self, Output};
use crate::{command_line, interruption, process, progress};

const NO_END: &str = "the connection ended before the command finished; it may have made changes or still be running, so check before you repeat it";

/// The closed connection stops the command, so its last lines cannot arrive.
const INTERRUPTED: &str = "interrupted: the registry may have made more changes than are listed; `roadstead history` shows those of tags";

pub(crate) fn run(server: &str, ca: Option<&Path>, output: &Output) -> Result<ExitCode> {
    let url = parse(server).map_err(|reason| UsageError(format!("--server: {reason}")))?;
    let trust = ca
        .map(TlsTrust::bundle)
        .transpose()
        .context("--server-ca")?;
    let mut options = ClientOptions::new(trust.unwrap_or_default());
    options.response_limit = u64::MAX;
    if is_loopback(&url) {
        options.proxies = Proxies::default();
    }
    let words = command_line::words().into_iter().skip(1);
    let words: Vec<String> = words.map(|it| it.to_string_lossy().into()).collect();
    let exchange = async |mut request: http::Request<_>| {
        if io::stderr().is_terminal() {
            let headers = request.headers_mut();
            headers.insert(PROGRESS_HEADER, HeaderValue::from_static("1"));
        }
        let client = Client::new(&options);
        // This follows no redirect.
        let response = timeout(SILENCE, client.send(request)).await;
        let response = response.map_err(Error::from).and_then(|it| Ok(it?));
        let response = response.map_err(|error| anyhow!("{url}: {error:#}{}", hint(&error)))?;
        if response.status() != StatusCode::OK || !response.headers().contains_key(COMMAND_HEADER) {
            let is_refused = response.status() == StatusCode::UNAUTHORIZED;
            let hint = match remote_variables().token {
                _ if !is_refused => "",
                Some(_) => "; the token in ROADSTEAD_TOKEN was refused",
                None => "; the saved login was refused: repeat `docker login`",
            };
            bail!("{url}: {}{hint}", refusal(response).await);
        }
        follow(response.into_body(), output).await
    };

    let ended = process::block_on(async {
        let request = remote::request(&url.to_string(), login(&url).await?, &words)?;
        let interrupted = interruption::listen()?;
        let ended = interrupted
            .run_until_cancelled(Box::pin(exchange(request)))
            .await;
        ended.context(INTERRUPTED)?
    });
    interruption::pass_on(ended)
}

fn hint(error: &Error) -> &'static str {
    match format!("{error:#}") {
        text if text.contains("UnknownIssuer") => "; name its CA with --server-ca",
        text if text.contains("does not speak TLS") => "; for localhost, write http:// first",
        _ => "",
    }
}

/// The errors repeat nothing of the URL, which may have a password.
fn parse(server: &str) -> Result<Uri, &'static str> {
    if server.contains(['@', '?', '#']) {
        return Err(
            "write the URL without a login or a query; use docker login or ROADSTEAD_TOKEN",
        );
    }
    let scheme = if server.contains("://") {
        ""
    } else {
        "https://"
    };
    let url = format!("{scheme}{server}").parse::<Uri>();
    let url = url.map_err(|_detail| "not a URL")?;
    match url.scheme_str() {
        Some("https") => Ok(url),
        Some("http") if is_loopback(&url) => Ok(url),
        _ => Err("credentials are sent only over https, or over http to localhost"),
    }
}

fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

async fn login(url: &Uri) -> Result<HeaderValue> {
    let host = url.authority().context("--server: not a URL")?.as_str();
    let variables = remote_variables();
    if let Some(token) = variables.token {
        // The registry ignores the name beside a token.
        return Ok(basic_login("token", token.expose()));
    }
    for file in &variables.login_files {
        if let Some(login) = docker_login(file, host).await.map_err(Error::msg)? {
            return Ok(login);
        }
    }
    bail!(
        "no login for {host}: run `docker login {host}`, or set ROADSTEAD_TOKEN. A registry without auth takes no remote commands: run this one on its machine"
    )
}

async fn refusal(response: Response<Incoming>) -> String {
    let (status, mut error) = (response.status(), Value::Null);
    remote::read_lines(response.into_body(), |line| {
        let document = serde_json::from_slice::<Value>(line).unwrap_or_default();
        if let Some(first) = document.pointer("/errors/0") {
            error = first.clone();
        }
    })
    .await;
    let reason = match ["detail", "message"]
        .iter()
        .find_map(|it| error.get(it)?.as_str())
    {
        Some(reason) => reason,
        None if status.is_redirection() => "a login follows no redirect; name the final address",
        None if status.is_server_error() => "the registry is not available",
        None => {
            "no registry accepts remote commands at this address; that needs ui.enabled, and a proxy in front must forward /ui/"
        }
    };
    format!("{status}: {}", reason.replace(char::is_control, " "))
}

async fn follow(body: Incoming, output: &Output) -> Result<ExitCode> {
    let (mut status, mut printed) = (None, Ok(()));
    let mut shown = None;
    remote::read_lines(body, |line| match serde_json::from_slice(line) {
        Ok(CommandEvent::Stdout(text)) if printed.is_ok() => {
            output.count_as_printed();
            printed = output::Stdout.write_all(text.as_bytes());
        }
        Ok(CommandEvent::Stderr(text)) => output::note(text),
        Ok(CommandEvent::Progress(text)) if text.is_empty() => drop(shown.take()),
        Ok(CommandEvent::Progress(text)) => {
            shown.get_or_insert_with(|| progress::start(&text));
            progress::update(|| text);
        }
        Ok(CommandEvent::Exit(code)) => status = Some(code),
        // A later release may have further events.
        Ok(CommandEvent::Heartbeat | CommandEvent::Stdout(_)) | Err(_) => {}
    })
    .await;
    printed.context("could not print the result")?;
    status.map(ExitCode::from).context(NO_END)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_login_travels_only_over_tls_or_loopback() {
        for server in [
            "registry.example",
            "https://registry.example:5000/prefix/",
            "http://localhost:5000",
            "http://127.0.0.1:5000",
            "http://[::1]:5000",
        ] {
            assert!(parse(server).is_ok(), "{server}");
        }
        for server in [
            "http://registry.example",
            "http://192.0.2.1:5000",
            "http://localhost.example",
            "http://127.0.0.1.example",
            "http://localhost@registry.example",
            "https://ann:secret@registry.example",
            "ftp://localhost",
        ] {
            assert!(parse(server).is_err(), "{server}");
        }
    }
}
