//! The quotas of the running registry. Those of the configuration file apply only from its next start.

use roadstead_config::{Config, QuotaSettings};
use serde_json::Value;

use crate::table::size;
use crate::{caller, output, status};

/// Tells the operator of each configured quota that is not among them. Without a running registry, they are the configured ones.
pub(super) fn of(config: &Config) -> Vec<QuotaSettings> {
    // A remote command has the settings of its server.
    if config.quotas.is_empty() || caller::get().is_some() {
        return config.quotas.clone();
    }

    let status = status::ask(config, status::Extent::Nodes).unwrap_or_else(|error| {
        output::note(format!(
            "the quotas are those of the configuration, and may not be in force: {error:#}"
        ));
        None
    });
    let Some(in_force) = status.as_ref().and_then(listed_in) else {
        return config.quotas.clone();
    };

    for quota in config
        .quotas
        .iter()
        .filter(|quota| !in_force.contains(quota))
    {
        output::note(format!(
            "the configured quota of {} for {} is not in force: restart the registry, in a cluster each node",
            size(quota.limit),
            quota.label()
        ));
    }
    in_force
}

/// `None` if no node runs, or its release does not tell.
fn listed_in(status: &Value) -> Option<Vec<QuotaSettings>> {
    status
        .get("quotas")?
        .as_array()?
        .iter()
        .map(quota)
        .collect()
}

fn quota(listed: &Value) -> Option<QuotaSettings> {
    let prefix = match listed.get("prefix")?.as_str()?.trim_end_matches('/') {
        "" => None,
        name => Some(name.parse().ok()?),
    };
    let limit = listed.get("limit")?.as_u64()?;
    Some(QuotaSettings { prefix, limit })
}
