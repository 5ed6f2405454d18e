//! Permissions in a token of a token server: its claim `access`.

use roadstead_config::AccessAction;
use serde::Deserialize;

use crate::access::Resource;

/// The access that a token grants.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct TokenAccess(pub(crate) Vec<GrantedAccess>);

#[derive(Debug, Deserialize)]
pub(crate) struct GrantedAccess {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    actions: Option<Vec<String>>,
}

impl TokenAccess {
    pub(crate) fn allows(&self, resource: &Resource, action: AccessAction) -> bool {
        self.0.iter().any(|entry| {
            entry.kind() == resource.kind()
                && entry.name == resource.name()
                && entry.actions.iter().flatten().any(|allowed| {
                    // `*` is every action, as in the CNCF registry.
                    allowed == action.as_str() || allowed == "*"
                })
        })
    }
}

impl GrantedAccess {
    /// The type without its class, which older token servers append: `repository(plugin)`.
    fn kind(&self) -> &str {
        match self.kind.split_once('(') {
            Some((kind, class)) if class.ends_with(')') => kind,
            _ => &self.kind,
        }
    }
}
