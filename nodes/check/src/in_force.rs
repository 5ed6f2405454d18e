//! The protections that a server would have: the end of the last line of `roadstead check`.

use std::fmt;

use roadstead_config::Config;
use serde_json::{Value, json};

use crate::verdict::Role;

#[derive(Debug)]
pub struct InForce {
    role: &'static str,
    /// `None` for a gateway, which leaves it to the nodes.
    login: Option<&'static str>,
    has_tls: bool,
    verifies_clients: bool,
    /// `None` for a server without a storage.
    deletion: Option<bool>,
}

impl InForce {
    pub fn of(config: &Config, role: Role) -> Self {
        let login = config.auth.kind();
        let (storage, own) = (&config.storage, config.http.tls.as_ref());
        let deletes = storage.delete_enabled && !storage.read_only && config.proxy.is_none();
        let gateway = config.gateway.as_ref().and_then(|it| it.tls.as_ref());
        let (name, login, tls, deletion) = match role {
            Role::Registry => ("registry", Some(login), own, Some(deletes)),
            Role::Node => ("node", Some(login), own, Some(deletes)),
            Role::Member => ("member", Some("cluster"), None, None),
            Role::Gateway => ("gateway", None, gateway, None),
        };
        let clients = tls.and_then(|it| it.clients.as_ref());
        Self {
            role: name,
            login,
            has_tls: tls.is_some() || role == Role::Member,
            verifies_clients: clients.is_some_and(|it| it.auth.requires() && it.auth.verifies()),
            deletion,
        }
    }

    pub fn to_json(&self) -> Value {
        json!({"role": self.role, "login": self.login, "tls": self.has_tls,
            "client_certificates": self.verifies_clients, "deletion": self.deletion})
    }

    /// A clause for each server, to follow a sentence.
    pub fn clauses(all: &[Self]) -> String {
        let clause = |it: &Self| match all {
            [_] => format!("; {it}"),
            _ => format!("; {}: {it}", it.role),
        };
        all.iter().map(clause).collect()
    }
}

impl fmt::Display for InForce {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.login {
            None => f.write_str("login as the nodes decide"),
            Some("none") => f.write_str("no login"),
            Some("silly") => f.write_str("no login (silly admits any password)"),
            Some("cluster") => f.write_str("login by the cluster's credentials"),
            Some(kind) => write!(f, "login by {kind}"),
        }?;
        f.write_str(match (self.has_tls, self.verifies_clients) {
            (false, _) => ", no TLS",
            (true, false) => ", TLS on",
            (true, true) => ", TLS on with client certificates",
        })?;
        f.write_str(match self.deletion {
            None => ", deletion as the nodes decide",
            Some(true) => ", deletion on",
            Some(false) => ", deletion off",
        })
    }
}
