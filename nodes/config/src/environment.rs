//! Applies the `REGISTRY_*` variables to the tree of the file, before any value has a type.
//!
//! The rules are the CNCF registry's. Variables are applied in the order of their names, so that `REGISTRY_STORAGE=s3`,
//! which replaces all of `storage`, comes before `REGISTRY_STORAGE_S3_BUCKET`. The parts of a name between
//! underscores lead from the root to a value: names of maps in any case, and indexes of lists, where the index after
//! the last adds an item. [`value`] reads the values. A name that leads nowhere is ignored with a warning.

mod mirrors;
mod traces;
mod value;

use std::ffi::OsString;
use std::path::PathBuf;

use crate::checks::{self, protections};
use crate::findings::Findings;
use crate::mistake::{Mistake, Mistakes, ValueOrigin, Warning};
use crate::node::{ConfigNode, MAX_DEPTH, NodeValue};
use crate::schema::{self, PathStep, UnknownPath, UnknownPathReason};
use crate::secret::Secret;

pub use self::traces::{TraceCollector, trace_collector};
use self::value::ValueReader;

const PREFIX: &str = "REGISTRY_";
/// Names the file, and is no setting.
pub const PATH_VARIABLE: &str = "REGISTRY_CONFIGURATION_PATH";
/// The version belongs in the file.
const VERSION_VARIABLE: &str = "REGISTRY_VERSION";
/// Bytes of a name. Keys have at most a hundred, and the search for a suggestion takes time that grows with their
/// square.
const MAX_NAME: usize = 1024;

/// The `REGISTRY_*` variables of this process, and those that were meant as such. No other code reads them.
///
/// A variable that is not UTF-8 is a mistake: no setting could hold it.
pub fn registry_variables() -> Result<Vec<(String, String)>, Mistakes> {
    in_utf8(std::env::vars_os())
}

/// The variables by which systemd passes sockets to a process. Values that are not text or numbers count as absent.
#[derive(Debug, Clone, Default)]
pub struct SystemdVariables {
    /// `LISTEN_PID`: the process that the sockets are meant for.
    pub listen_pid: Option<u32>,
    /// `LISTEN_FDS`: the number of sockets.
    pub listen_fds: Option<u32>,
    /// `LISTEN_FDNAMES`: the name of each socket.
    pub listen_names: Vec<String>,
    /// `NOTIFY_SOCKET`: the address for messages to systemd.
    pub notify_socket: Option<OsString>,
}

/// The variables by which systemd passes sockets to this process.
pub fn systemd_variables() -> SystemdVariables {
    let text = |name| std::env::var_os(name)?.into_string().ok();
    let number = |name| text(name)?.parse().ok();
    let names = text("LISTEN_FDNAMES").unwrap_or_default();
    SystemdVariables {
        listen_pid: number("LISTEN_PID"),
        listen_fds: number("LISTEN_FDS"),
        listen_names: names.split(':').map(str::to_owned).collect(),
        notify_socket: std::env::var_os("NOTIFY_SOCKET"),
    }
}

/// `STATE_DIRECTORY`: the directories that systemd keeps for this service.
pub fn state_directories() -> Vec<PathBuf> {
    let list = std::env::var_os("STATE_DIRECTORY").unwrap_or_default();
    let paths = std::env::split_paths(&list);
    paths.filter(|path| path.is_absolute()).collect()
}

/// `AWS_CA_BUNDLE`: a PEM file of the authorities that may sign the certificate of a bucket's server, instead of the
/// system's.
pub fn aws_ca_bundle() -> Option<PathBuf> {
    let file = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
    file.map(PathBuf::from)
}

/// The variable by which an end-to-end test asks a debug build for shorter protocol times.
pub const SHORT_TIMES_VARIABLE: &str = "ROADSTEAD_TEST_SHORT_TIMES";

pub fn wants_short_times() -> bool {
    std::env::var_os(SHORT_TIMES_VARIABLE).is_some()
}

/// The variables by which Azure gives an identity to a process.
#[derive(Clone, Debug, Default)]
pub struct AzureVariables {
    /// `AZURE_CLIENT_ID`.
    pub client_id: Option<String>,
    /// `AZURE_TENANT_ID`.
    pub tenant_id: Option<String>,
    /// `AZURE_CLIENT_SECRET`.
    pub client_secret: Option<Secret>,
    /// `AZURE_FEDERATED_TOKEN_FILE`, which Kubernetes renews.
    pub token_file: Option<String>,
    /// `AZURE_AUTHORITY_HOST`: the URL of Microsoft Entra ID.
    pub authority: Option<String>,
    /// `IDENTITY_ENDPOINT`: the URL that gives tokens to an App Service or a container app.
    pub identity_endpoint: Option<String>,
}

/// The variables of Google's libraries.
#[derive(Clone, Debug, Default)]
pub struct GoogleVariables {
    /// `GOOGLE_APPLICATION_CREDENTIALS`: a file with a login.
    pub credentials: Option<String>,
    /// `STORAGE_EMULATOR_HOST`: the address of an emulator, with or without a scheme.
    pub emulator: Option<String>,
    /// The file of `gcloud auth application-default login` below `HOME`, which may not exist.
    pub gcloud_login: Option<PathBuf>,
}

/// The variables of Google's libraries.
pub fn google_variables() -> GoogleVariables {
    GoogleVariables {
        credentials: text("GOOGLE_APPLICATION_CREDENTIALS"),
        emulator: text("STORAGE_EMULATOR_HOST"),
        gcloud_login: text("HOME").map(|home| {
            PathBuf::from(home).join(".config/gcloud/application_default_credentials.json")
        }),
    }
}

/// The variables of `roadstead --server`.
#[derive(Debug, Clone)]
pub struct RemoteVariables {
    /// `ROADSTEAD_SERVER`.
    pub server: Option<String>,
    /// `ROADSTEAD_SERVER_CA`.
    pub ca: Option<PathBuf>,
    /// `ROADSTEAD_TOKEN`.
    pub token: Option<Secret>,
    /// The files of `docker login` and of `podman login`, in the order of their use. They may not exist.
    pub login_files: Vec<PathBuf>,
}

/// The server of remote commands, and the login for it.
pub fn remote_variables() -> RemoteVariables {
    let below = |name, path| text(name).map(|directory| PathBuf::from(directory).join(path));
    let login_files = [
        below("DOCKER_CONFIG", "config.json").or_else(|| below("HOME", ".docker/config.json")),
        text("REGISTRY_AUTH_FILE").map(PathBuf::from),
        below("XDG_RUNTIME_DIR", "containers/auth.json"),
        below("HOME", ".config/containers/auth.json"),
    ];
    RemoteVariables {
        server: text("ROADSTEAD_SERVER"),
        ca: text("ROADSTEAD_SERVER_CA").map(PathBuf::from),
        token: text("ROADSTEAD_TOKEN").map(Secret::from),
        login_files: login_files.into_iter().flatten().collect(),
    }
}

/// The directories of `XDG_DATA_DIRS`. Of its default, the archive and the image use the first, the package the second.
pub fn data_directories() -> Vec<PathBuf> {
    let list = text("XDG_DATA_DIRS").unwrap_or_else(|| "/usr/local/share:/usr/share".to_owned());
    list.split(':').map(PathBuf::from).collect()
}

/// A variable without white space around it; `None` if it is empty.
fn text(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.into_string().ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// The operator's account name. Under sudo, it is the name of sudo's caller.
pub fn account_name() -> Option<String> {
    ["SUDO_USER", "USER", "LOGNAME"].into_iter().find_map(text)
}

/// The variables by which Azure gives an identity to this process.
pub fn azure_variables() -> AzureVariables {
    AzureVariables {
        client_id: text("AZURE_CLIENT_ID"),
        tenant_id: text("AZURE_TENANT_ID"),
        client_secret: text("AZURE_CLIENT_SECRET").map(Secret::from),
        token_file: text("AZURE_FEDERATED_TOKEN_FILE"),
        authority: text("AZURE_AUTHORITY_HOST"),
        identity_endpoint: text("IDENTITY_ENDPOINT"),
    }
}

/// `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, each also in lower case: proxies for outgoing requests. They may hold
/// passwords.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "a password could be shown")]
pub struct ProxyVariables {
    /// `HTTP_PROXY`.
    pub http: String,
    /// `HTTPS_PROXY`.
    pub https: String,
    /// `NO_PROXY`.
    pub no: String,
}

/// The proxies of this process's environment. An empty value counts as none, as in Go.
pub fn proxy_variables() -> ProxyVariables {
    let value = |name: &str| {
        let names = [name.to_owned(), name.to_lowercase()];
        let mut values = names.iter().filter_map(std::env::var_os);
        let value = values.find(|value| !value.is_empty());
        value
            .and_then(|value| value.into_string().ok())
            .unwrap_or_default()
    };
    ProxyVariables {
        http: value("HTTP_PROXY"),
        https: value("HTTPS_PROXY"),
        no: value("NO_PROXY"),
    }
}

fn in_utf8(
    all: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, Mistakes> {
    let (mut variables, mut mistakes, warnings) = (Vec::new(), Vec::new(), Vec::new());
    for (name, value) in all {
        let shown = name.to_string_lossy();
        let has_prefix = shown.starts_with(PREFIX);
        match (name.to_str(), value.into_string()) {
            (Some(name), Ok(value)) if has_prefix || protections::is_for_registry(name) => {
                variables.push((name.to_owned(), value));
            }
            _ if has_prefix => {
                mistakes.push(Mistake::of_variable(&shown, "the variable is not UTF-8"));
            }
            _ => {}
        }
    }
    if mistakes.is_empty() {
        Ok(variables)
    } else {
        Err(Mistakes { mistakes, warnings })
    }
}

/// Applies the variables to the tree.
pub(crate) fn apply(
    root: &mut ConfigNode,
    variables: impl IntoIterator<Item = (String, String)>,
    findings: &mut Findings,
) {
    let mut variables = Vec::from_iter(variables);
    variables.retain(|(name, value)| name != PATH_VARIABLE && !is_client_login(name, value));
    variables.sort();
    for (name, value) in variables {
        if !name.starts_with(PREFIX) {
            note_ignored(&name, &value, findings);
        } else if name == VERSION_VARIABLE {
            let origin = ValueOrigin::Variable(name.clone());
            findings.warning(&name, &origin, "ignored: only the file states its version");
        } else if let Err(mistake) = overlay(root, &name, &value, findings) {
            findings.mistakes.push(mistake);
        }
    }
}

/// Checks whether a variable that matches no key was meant to switch on a login, TLS or another protection.
fn note_ignored(variable: &str, value: &str, findings: &mut Findings) {
    let words = protections::words(variable);
    if protections::is_for_registry(variable) && !words.iter().any(|it| is_service_link(it)) {
        let value = ConfigNode::scalar(value, ValueOrigin::Variable(variable.to_owned()));
        let path = words[1..].join(".");
        protections::ignored((variable, &path), &value, "is not a setting", findings);
    }
}

/// The logins of podman, buildah, skopeo and oc, often set in an operator's shell. Another kind of file may be meant as this
/// registry's users, and stays a mistake.
fn is_client_login(name: &str, value: &str) -> bool {
    name == "REGISTRY_AUTH_PREFERENCE"
        || name == "REGISTRY_AUTH_FILE" && (value.is_empty() || value.ends_with("json"))
}

fn overlay(
    root: &mut ConfigNode,
    variable: &str,
    value: &str,
    findings: &mut Findings,
) -> Result<(), Mistake> {
    let origin = ValueOrigin::Variable(variable.to_owned());
    if variable.len() > MAX_NAME {
        return Err(Mistake::of_variable(variable, "the name is too long"));
    }
    let fields = variable.strip_prefix(PREFIX).unwrap_or(variable);
    let fields = fields.to_lowercase();
    let key = schema::key_of_variable(&fields.split('_').collect::<Vec<_>>());
    let Some(key) = mirrors::join_name(root, key) else {
        let warning = Warning::UnknownVariable(variable.to_owned(), None);
        findings.warnings.push(warning);
        return Ok(());
    };
    let key = schema::join_names(&key);
    let target = match schema::follow(&key) {
        Ok(target) if target.steps.len() < MAX_DEPTH => target,
        Ok(_) => return Err(Mistake::of_variable(variable, "the name is too long")),
        Err(unknown) => {
            note_ignored(variable, value, findings);
            return report_unknown(variable, &key, &unknown, findings);
        }
    };

    let reader = ValueReader {
        variable,
        key: &key.join("."),
        origin: &origin,
        shape: target.shape,
        secret: target.secret,
    };
    // The value may be a secret, and is never repeated.
    let value = reader.read(value, findings).map_err(|fault| {
        let reason = format!(
            "the value is not YAML ({}); write a map as {{name: value}}, with quotes around values",
            fault.reason
        );
        Mistake::of_variable(variable, reason)
    })?;
    set(root, &target.steps, value, &origin)
        .map_err(|reason| Mistake::of_variable(variable, reason))?;
    if target.steps.len() == 1 {
        checks::expand_single_words(root);
    }
    Ok(())
}

/// Reports a variable that names no key.
fn report_unknown(
    variable: &str,
    key: &[String],
    unknown: &UnknownPath,
    findings: &mut Findings,
) -> Result<(), Mistake> {
    let meant = corrected(key, unknown).map(|key| schema::environment_name(&key));
    match unknown.reason {
        UnknownPathReason::UnknownKind(sort) if !is_service_link(&key[unknown.at]) => {
            let reason = format!("there is no {sort} named {}", key[unknown.at]);
            return Err(Mistake::of_variable(variable, reason).suggest(meant));
        }
        UnknownPathReason::NotAnIndex => {
            let reason = format!("{:?} is not the index of a list", key[unknown.at]);
            let meant = header_with_dashes(key, unknown.at);
            return Err(Mistake::of_variable(variable, reason).suggest(meant));
        }
        UnknownPathReason::Unknown | UnknownPathReason::UnknownKind(_) => {
            let guesses = (unknown.nearest, meant.as_deref());
            checks::unknown_variable(variable, (key, unknown.at), guesses, findings);
            let warning = Warning::UnknownVariable(variable.to_owned(), meant);
            findings.warnings.push(warning);
        }
    }
    Ok(())
}

/// `X_FRAME_OPTIONS` under `headers` means `X-FRAME-OPTIONS`: an underscore separates keys.
fn header_with_dashes(key: &[String], at: usize) -> Option<String> {
    let (before, name) = key.split_at_checked(at.checked_sub(1)?)?;
    if before.last()? != "headers" {
        return None;
    }
    let mut meant = before.to_vec();
    meant.push(name.join("-"));
    Some(schema::environment_name(&meant))
}

/// Kubernetes sets `REGISTRY_AUTH_SERVICE_HOST` and `REGISTRY_AUTH_PORT` in every pod if a service is called
/// `registry-auth`. Such a variable chooses no access controller.
fn is_service_link(segment: &str) -> bool {
    matches!(segment, "service" | "port")
}

/// The key with its unknown names replaced by the nearest known ones, if that makes it a key.
fn corrected(key: &[String], unknown: &UnknownPath) -> Option<Vec<String>> {
    let mut key = key.to_vec();
    unknown.nearest?.clone_into(&mut key[unknown.at]);
    match schema::follow(&key) {
        Ok(_) => Some(key),
        // Each call corrects a later name, so the recursion ends.
        Err(next) if next.at > unknown.at => corrected(&key, &next),
        Err(_) => None,
    }
}

/// Sets the value at the end of the steps, and creates missing maps and lists on the way.
fn set(
    node: &mut ConfigNode,
    steps: &[PathStep],
    value: ConfigNode,
    origin: &ValueOrigin,
) -> Result<(), String> {
    let Some((step, rest)) = steps.split_first() else {
        *node = value;
        return Ok(());
    };
    let below = match step {
        PathStep::Key(name) => entry(node, name, origin)?,
        PathStep::Index(index) => item(node, *index, origin)?,
        PathStep::Free(name) => match (&node.kind, name.parse()) {
            (NodeValue::Seq(_), Ok(index)) => item(node, index, origin)?,
            _ => entry(node, name, origin)?,
        },
    };
    set(below, rest, value, origin)
}

/// The entry of a map: its name is found in any case, and created in lower case.
fn entry<'n>(
    node: &'n mut ConfigNode,
    name: &str,
    origin: &ValueOrigin,
) -> Result<&'n mut ConfigNode, String> {
    if node.is_blank() {
        node.kind = NodeValue::Map(Vec::new());
    }
    let kind_name = node.kind_name();
    let NodeValue::Map(entries) = &mut node.kind else {
        return Err(format!(
            "sets {name} inside {kind_name}, which is not a map"
        ));
    };
    let found = entries
        .iter()
        .position(|(key, _)| key.eq_ignore_ascii_case(name));
    let at = found.unwrap_or(entries.len());
    if found.is_none() {
        entries.push((name.to_owned(), ConfigNode::null(origin.clone())));
    }
    Ok(&mut entries[at].1)
}

/// The item of a list, or a new one after the last.
fn item<'n>(
    node: &'n mut ConfigNode,
    index: usize,
    origin: &ValueOrigin,
) -> Result<&'n mut ConfigNode, String> {
    if node.is_blank() {
        node.kind = NodeValue::Seq(Vec::new());
    }
    let kind_name = node.kind_name();
    let NodeValue::Seq(items) = &mut node.kind else {
        return Err(format!(
            "sets item {index} of {kind_name}, which is not a list"
        ));
    };
    if index > items.len() {
        let length = items.len();
        return Err(format!(
            "sets item {index} of a list of {length}; the next is {length}"
        ));
    }
    if index == items.len() {
        items.push(ConfigNode::null(origin.clone()));
    }
    Ok(&mut items[index])
}

#[cfg(test)]
mod tests;
