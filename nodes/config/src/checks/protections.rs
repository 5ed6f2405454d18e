//! Finds a login, TLS or another protection that was written and is not in force.
//!
//! An unknown key or variable is split into words, so that spaces, quotes, capitals and the indentation do not matter. The
//! words tell which protection was meant. If that protection has no value in the end, the unknown key is doubtful.

use crate::findings::Findings;
use crate::mistake::{Mistake, ValueOrigin};
use crate::node::ConfigNode;
use crate::schema;
use crate::suggest::{is_mistyped, resembles};
use crate::suspect::{StrictSection, is_within};

const CONTROLLERS: [&str; 3] = ["htpasswd", "token", "silly"];
const READ_ONLY: &str = "storage.maintenance.readonly.enabled";

/// Sections whose certificates are for connections to other servers. GitLab's files have `database`.
const CLIENTS: [&str; 5] = ["database", "redis", "proxy", "mirrors", "replication"];

/// Images in GitLab's metadata database have no links, so a collection would take their blobs for garbage.
const IN_DATABASE: &str = "GitLab's metadata database is not read, so its images are not served; copy them to a new storage by \
    replication, or remove this if GitLab never used the database";

/// Harbor has its tags in a database, so its storage has outdated tags or none, and its images look untagged.
const OF_HARBOR: &str = "is that of Harbor, whose tags are in its database: this storage has outdated tags or none; copy the \
    images to a new storage by replication, or change this value if Harbor never used this storage";

pub(super) const NO_LOGIN: &str = "every client may do everything without a login";

pub(crate) fn words(name: &str) -> Vec<String> {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric());
    let words = words.filter(|it| !it.is_empty() && *it != "export");
    words.map(str::to_ascii_lowercase).collect()
}

/// Whether a variable is for this program, even with a space, a quote, a typing error or the program's name in its
/// beginning.
pub(crate) fn is_for_registry(variable: &str) -> bool {
    matches!(&words(variable)[..], [first, _, ..] if first == "roadstead" || first.len() > 5 && is_mistyped(first, "registry"))
}

/// Other programs have names such as `REGISTRY_OAUTH_TOKEN` and `REGISTRY_TOKEN_PATH`.
fn is_login(words: &[&str], value: &str) -> bool {
    (0..words.len()).any(|at| match words[at..] {
        ["token" | "silly", "realm" | "rootcertbundle"] => true,
        [name, "realm" | "path" | "file"] if is_mistyped(name, "htpasswd") => true,
        [outer, name, _, ..] => resembles(outer, "auth") && CONTROLLERS.contains(&name),
        [name] => {
            at == 0 && resembles(name, "auth") && CONTROLLERS.iter().any(|it| value.contains(it))
        }
        _ => false,
    })
}

/// The key of the protection that a single value with this path is for.
fn meant_key(path: &str, value: &str) -> Option<String> {
    let words = words(path);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (first, joined) = (*words.first()?, words.concat());
    let has = |stems: &[&str]| stems.iter().any(|stem| joined.contains(stem));
    let is_tls = has(&["tls", "tsl", "ssl"]) || words.contains(&"https");
    let is_certificate = has(&["cert", "crt"]);
    let is_authority = |it: &&str| matches!(*it, "ca" | "cas" | "cafile" | "cacert" | "rootcas");
    let names_authority = words.iter().any(is_authority);
    let server = if resembles(first, "gateway") {
        "gateway"
    } else {
        "http"
    };
    let in_server = is_mistyped(first, server);
    let key = match words[..] {
        _ if is_login(&words, value) => "auth",
        ["access", "rules" | "identities", ..] => "access",
        [.., "oidc" | "odic" | "openid" | "sso", "clientid"] => "ui.oidc",
        _ if has(&["readonly"]) && has(&["mainten", "onlyenable"]) => READ_ONLY,
        ["redis", name, ..] if is_tls && name != "tls" => "redis.tls",
        _ if CLIENTS.contains(&first) => return None,
        ["cluster" | "metadata", ..] if is_certificate => "cluster.tls",
        _ if is_tls && has(&["upstream"]) => "gateway.upstreamtls",
        _ if has(&["clientca"]) => ".tls.clientcas",
        _ if is_tls && in_server && (names_authority || has(&["cli"])) => ".tls.clientcas",
        // TLS 1.2 is the default, so only a higher version can be lost.
        _ if has(&["minimumtls", "tlsmin"]) && value.ends_with('3') => ".tls.minimumtls",
        _ if has(&["letsencrypt"]) || is_tls && is_certificate && !names_authority => ".tls",
        ["certificate"] | ["http" | "gateway", "certificate" | "cert" | "tls"] => ".tls",
        _ => return None,
    };
    let parent = if key.starts_with('.') { server } else { "" };
    Some(format!("{parent}{key}"))
}

fn is_false(node: &ConfigNode) -> bool {
    matches!(node.text().map(crate::scalar::boolean), Some(Ok(false)))
}

/// Calls `found` for each value in `node` that is for a protection, with that protection's key.
fn search(path: &str, node: &ConfigNode, found: &mut dyn FnMut(String, &str, &ConfigNode)) {
    let switch = node.get("enabled");
    // GitLab's files have a switch for TLS at the debug address.
    if is_false(switch.unwrap_or(node)) || switch.is_some() && path == "http.debug.tls" {
        return;
    }
    for (name, value) in node.entries() {
        search(&schema::join(path, name), value, found);
    }
    if (node.is_blank() || node.is_set() && node.entries().is_empty())
        && let Some(key) = meant_key(path, node.text().unwrap_or_default())
    {
        found(key, path, node);
    }
}

/// Notes the protections in a value that is not read. `name` is its key or variable, and `fault` says why.
pub(crate) fn ignored(
    (name, path): (&str, &str),
    value: &ConfigNode,
    fault: &str,
    findings: &mut Findings,
) {
    let switch = match path {
        "database" => value.get("enabled"),
        _ => (path == "database.enabled").then_some(value),
    };
    if switch.is_some_and(|it| it.is_set() && !is_false(it)) {
        let mistake = Mistake::new(name, value.origin.clone(), IN_DATABASE);
        findings.suspects.push((StrictSection::Gc, mistake));
    }
    search(path, value, &mut |key, _, _| {
        let mistake = Mistake::new(name, value.origin.clone(), fault);
        findings.protections.push((key, mistake));
    });
}

/// Stops the garbage collection for a configuration that Harbor has written.
pub(crate) fn guard_harbor_storage(root: &ConfigNode, findings: &mut Findings) {
    let realm = root.at("auth.htpasswd.realm");
    if let Some(realm) = realm.filter(|realm| realm.text() == Some("harbor-registry-basic-realm")) {
        let mistake = Mistake::new("auth.htpasswd.realm", realm.origin.clone(), OF_HARBOR);
        findings.suspects.push((StrictSection::Gc, mistake));
    }
}

/// Records the protections under their correct keys, to notice one that is empty, or that a later key or variable removes.
pub(crate) fn written(path: &str, node: &ConfigNode, findings: &mut Findings) {
    search(path, node, &mut |key, path, value| {
        let is_file = schema::is_file(path) || path.ends_with("clientcas");
        if is_within(path, &key) && key != READ_ONLY && (value.is_set() || is_file) {
            let mistake = Mistake::new(path, value.origin.clone(), "");
            findings.protections.push((key, mistake));
        }
    });
}

/// Reports each protection that is not in force, by its first finding. Lost access rules are a mistake, the others are doubtful.
pub(super) fn settle(root: &ConfigNode, findings: &mut Findings) {
    let find = |key: &str| root.at(key);
    let has_value = |it: &ConfigNode| {
        it.is_set() && (it.items().is_empty() || it.items().iter().any(ConfigNode::is_set))
    };
    let is_gateway = find("gateway").is_some()
        && find("storage.inmemory").is_some_and(|it| it.origin == ValueOrigin::BuiltIn);
    let mut seen = std::collections::HashSet::new();
    for (mut key, mut mistake) in std::mem::take(&mut findings.protections) {
        let is_proper = mistake.reason.is_empty();
        if is_proper {
            mistake.reason = why_lost(root, &mistake);
        }
        if is_gateway && key.starts_with("http.") {
            key = key.replacen("http", "gateway", 1);
            "has no effect on a gateway".clone_into(&mut mistake.reason);
        }
        let is_waived =
            is_proper && matches!(&*key, "auth" | "access") && find("auth.none").is_some();
        let is_set = |key: &str| find(key).is_some_and(has_value);
        let is_in_force = match &*key {
            "access" => is_set("access.rules") || is_set("access.identities"),
            other => is_set(other),
        };
        if is_waived || is_in_force || !seen.insert(key.clone()) {
            continue;
        }
        let tls = Some(StrictSection::Protection("tls"));
        let (section, consequence) = match key.rsplit('.').next() {
            Some("auth") => (Some(StrictSection::Auth), NO_LOGIN),
            // The CNCF registry has no access rules, so none of its files has to start without them.
            Some("access") => (None, "every user may do everything"),
            Some("oidc") => (
                Some(StrictSection::Protection("oidc")),
                "single sign-on is off",
            ),
            Some("enabled") => (
                Some(StrictSection::Protection("readonly")),
                "clients may write",
            ),
            Some("clientcas") => (tls, "clients need no certificate"),
            Some("minimumtls") => (tls, "TLS 1.2 is accepted"),
            _ => (tls, "connections do not use this TLS"),
        };
        let variable = schema::environment_name(&words(&key));
        mistake.reason = format!(
            "{}, so {consequence}; set {key} ({variable}), or remove this",
            mistake.reason
        );
        match section {
            Some(section) => findings.suspects.push((section, mistake)),
            None if findings.mistakes.iter().any(|it| it.key == mistake.key) => {}
            None => findings.mistakes.push(mistake),
        }
    }
}

fn why_lost(root: &ConfigNode, written: &Mistake) -> String {
    let nearest = root.along(&written.key).last().map(|it| &it.origin);
    match nearest.filter(|it| **it != written.origin) {
        Some(ValueOrigin::Variable(name)) => format!("is removed by the variable {name:?}"),
        Some(ValueOrigin::Line(line)) => format!("is removed by the key on line {line}"),
        Some(ValueOrigin::BuiltIn) | None => "is empty".to_owned(),
    }
}
