//! Log lines of a registry about its configuration.

use std::path::{Path, PathBuf};

use roadstead_config::{AuthSettings, Config, DriverKind, StorageSettings};
use roadstead_listen::Listener;
use roadstead_telemetry::startup;

use super::ServerRole;
use crate::storage::BucketLocation;

/// Logs addresses, storage and permissions, and settings that should be there.
pub(super) fn log(config: &Config, role: ServerRole, listeners: &[Listener]) {
    log_summary(config, listeners);
    if config.file.is_some() {
        log_unshared_settings(config, role);
    }
    warn_of_single_server(config, role);
}

/// Logs addresses, storage and permissions.
fn log_summary(config: &Config, listeners: &[Listener]) {
    for listener in listeners {
        startup::listening(listener, config.http.tls.is_some());
    }
    tracing::info!("storing in {}", storage_location(&config.storage));
    if config.ui.enabled {
        let (origin, prefix) = (origin(config, listeners), &config.http.prefix);
        tracing::info!("web UI at {origin}{prefix}ui/");
    } else if config.omitted.ui_enabled {
        tracing::info!(
            "the web UI is off, since there is no `auth`; to turn it on, write ui.enabled: true, or set REGISTRY_UI_ENABLED=true"
        );
    }
    for mirror in config.proxy.iter().chain(&config.mirrors) {
        let prefix = mirror.prefix.as_ref().map(ToString::to_string);
        let under = prefix.map_or_else(String::new, |prefix| format!(" under {prefix}"));
        tracing::info!("mirroring {}{under}", mirror.remote_url);
    }
    let is_read_only = config.storage.read_only || config.proxy.is_some();
    let may = match (is_read_only, config.storage.delete_enabled) {
        (true, _) => "pull",
        (false, false) => "push and pull",
        (false, true) => "push, pull and delete",
    };
    let missing = match (&config.http.tls, &config.auth) {
        (None, AuthSettings::None) => "no TLS and no authentication",
        (Some(_), AuthSettings::None) => "no authentication",
        _ => return,
    };
    let text = format!("unprotected: {missing}; every client that can connect may {may}");
    let mut addresses = listeners.iter().filter_map(Listener::local_addr);
    // `http.host` names the address of a proxy, which admits other machines.
    if config.http.host.is_none() && addresses.all(|it| it.ip().is_loopback()) {
        tracing::info!("{text}");
    } else {
        tracing::warn!("{text}");
    }
}

/// `http.host`, or else the scheme and address for a browser on this machine. Empty for a unix socket.
fn origin(config: &Config, listeners: &[Listener]) -> String {
    let is_tls = config.http.tls.is_some();
    let scheme = if is_tls { "https" } else { "http" };
    let local = listeners.iter().find_map(Listener::local_addr);
    match (&config.http.host, local) {
        (Some(host), _) => host.clone(),
        (None, Some(addr)) if addr.ip().is_unspecified() => {
            format!("{scheme}://localhost:{}", addr.port())
        }
        (None, Some(addr)) => format!("{scheme}://{addr}"),
        (None, None) => String::new(),
    }
}

/// Names missing settings that several registries have to share, as the CNCF registry does. Nodes of a cluster get
/// their secret from the metadata service.
fn log_unshared_settings(config: &Config, role: ServerRole) {
    if config.http.secret.is_none() && role == ServerRole::Alone {
        startup::secret_made_up();
    }
    if config.redis.is_none() {
        startup::no_redis();
    }
}

fn warn_of_single_server(config: &Config, role: ServerRole) {
    if config.cluster.is_some() && role == ServerRole::Alone {
        tracing::warn!(
            "cluster: has no effect on `roadstead serve` without cluster.machines; write that, or start a node of the cluster with `roadstead registry`"
        );
    }
}

/// The location of the storage, for messages.
pub fn storage_location(storage: &StorageSettings) -> String {
    match &storage.driver {
        DriverKind::InMemory => "memory, until the process ends".to_owned(),
        DriverKind::Filesystem { root, .. } => absolute(root).display().to_string(),
        driver => BucketLocation::of(driver)
            .map_or_else(|| "no storage".to_owned(), |bucket| bucket.to_string()),
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_no_working_directory| path.to_owned())
}
