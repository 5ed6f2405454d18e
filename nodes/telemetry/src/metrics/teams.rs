//! The space of namespaces, and the ends of access tokens.

use super::registration::{Gauges, metric_group, set};

metric_group! {
    /// Cheap to clone. The default is not exported.
    #[derive(Clone, Debug, Default)]
    pub struct NamespaceMetrics {
        own: Gauges = "roadstead_namespace_own_bytes",
            "Bytes of a namespace's images that no other namespace has";
        shared: Gauges = "roadstead_namespace_shared_bytes",
            "Bytes of a namespace's images that another namespace has, too";
    }
}

impl NamespaceMetrics {
    /// Each item is a prefix, with its own and its shared bytes.
    pub fn replace(&self, namespaces: impl IntoIterator<Item = (String, u64, u64)>) {
        self.own.clear();
        self.shared.clear();
        for (prefix, own, shared) in namespaces {
            let prefix = &[("prefix", prefix.as_str())];
            set(&self.own, prefix, own);
            set(&self.shared, prefix, shared);
        }
    }
}

metric_group! {
    /// Cheap to clone. The default is not exported.
    #[derive(Clone, Debug, Default)]
    pub struct TokenMetrics {
        next_expiry: Gauges = "roadstead_token_next_expiry_timestamp_seconds",
            "When the next access token expires that was not renewed";
    }
}

impl TokenMetrics {
    /// In seconds since 1970. A kind without such a token has no series.
    pub fn set_next_expiry(&self, of_robots: Option<u64>, of_users: Option<u64>) {
        self.next_expiry.clear();
        for (kind, expiry) in [("robot", of_robots), ("personal", of_users)] {
            if let Some(expiry) = expiry {
                set(&self.next_expiry, &[("kind", kind)], expiry);
            }
        }
    }
}
