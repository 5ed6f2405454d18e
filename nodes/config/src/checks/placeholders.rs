//! Finds secrets that are no secrets: a reference that nothing has expanded, the path of a file, or the text of a sample.
//!
//! It looks only at the secrets that Roadstead itself accepts. Another service refuses a wrong password by itself.

use std::sync::LazyLock;

use regex::Regex;

use crate::findings::Findings;
use crate::mistake::Mistake;
use crate::node::ConfigNode;
use crate::schema;
use crate::suspect::StrictSection;

const SECRETS: [&str; 4] = [
    "http.secret",
    "cluster.secret",
    "http.tls.letsencrypt.encryptionkey",
    "gateway.tls.letsencrypt.encryptionkey",
];

/// An operator needs the placeholder here while replacing it, so it gives only a warning.
const PREVIOUS_SECRETS: [&str; 2] = ["http.previoussecret", "cluster.previoussecret"];

/// Each kind as a pattern and its description. No pattern may match the output of a password generator.
const KINDS: [(&str, &str); 3] = [
    (
        r"\$\{[A-Za-z_][A-Za-z0-9_.]+([:?-].*)?\}|\{\{.+\}\}|^(\$+\{.+\}|_?(env|vault):\S+|\$+([A-Z][A-Z0-9_]+|[a-z][a-z_]+)|\$\(.+\)|`.+`|(%|@|__)[A-Z_]+(%|@|__)|<%.+%>)$",
        "looks like a variable or a template, which is not expanded",
    ),
    (
        r"^(file:|\.\.?/[a-z]+|~/[.a-z]+|/(run|etc|var|mnt|srv|opt|home|root|tmp|usr|vault|certs|auth|config|data)/|[a-z0-9_./-]*secrets?/)[A-Za-z0-9_./-]*$",
        "looks like the path of a file, which is not read",
    ),
    (
        r"(?i)(change|replace)[ _-]?(me|this|with)|placeholder|your[a-z _-]*secret|secret[ _-]?(goes[ _-]?)?here|asecretforlocaldevelopment|openssl rand|^(<[a-z0-9 _.-]+>|[.…]+)$",
        "is the text of a sample",
    ),
];

pub(crate) fn check(root: &ConfigNode, findings: &mut Findings) {
    let find = |key: &str| {
        let node = root.at(key)?;
        Some((kind_of(node.text()?)?, node.origin.clone()))
    };

    for key in SECRETS {
        if let Some((kind, origin)) = find(key) {
            let variable = schema::environment_name(&super::protections::words(key));
            let reason = format!(
                "{kind}, so this placeholder itself is the secret; write the output of openssl rand -base64 32 in {key} or {variable}"
            );
            findings
                .suspects
                .push((StrictSection::Secret, Mistake::new(key, origin, reason)));
        }
    }

    for key in PREVIOUS_SECRETS {
        if let Some((kind, origin)) = find(key) {
            let text = format!(
                "{kind}, so strangers can guess it; remove it as soon as all processes have the new secret"
            );
            findings.warning(key, &origin, text);
        }
    }
}

pub(crate) fn kind_of(secret: &str) -> Option<&'static str> {
    static PATTERNS: LazyLock<[(Regex, &str); 3]> = LazyLock::new(|| {
        KINDS.map(|(pattern, kind)| (Regex::new(pattern).expect("a valid pattern"), kind))
    });

    let found = PATTERNS
        .iter()
        .find(|(pattern, _)| pattern.is_match(secret.trim()));
    found.map(|(_, kind)| *kind)
}

#[cfg(test)]
mod tests {
    use super::kind_of;

    #[test]
    fn references_paths_and_samples_are_placeholders() {
        for text in [
            "${CLUSTER_SECRET}",
            "${CLUSTER_SECRET:-none}",
            "prefix-${secret}",
            "${S:-x}",
            "$$REGISTRY_PASS",
            "env:CLUSTER_SECRET",
            "vault:secret/data/registry#key",
            "$REGISTRY_CLUSTER_SECRET",
            "$(cat /root/secret)",
            "{{ vault_registry_secret }}",
            "%CLUSTER_SECRET%",
            "__CLUSTER_SECRET__",
            "/run/secrets/cluster_secret\n",
            "./secrets/cluster.txt",
            "file:///etc/secret",
            "change-me-to-what-openssl-says",
            "CHANGEME",
            "<a random secret>",
            "your-long-random-secret",
            "asecretforlocaldevelopment",
            "…",
        ] {
            assert!(kind_of(text).is_some(), "{text}");
        }
    }

    #[test]
    fn generated_secrets_are_none() {
        for text in [
            "/q2Zr8mVxT1u/c7HbN0wYfLd5sPaGe9J+kQ1nB4vXy0=",
            "/run/8mVxT1uKc7HbN0wYfLd5sPaGe9JakQ1nB4vXy0=",
            "$q2Zr8mVxT1uKc7HbN0w",
            "$2y$05$q2Zr8mVxT1uKc7HbN0w",
            "<8m${V!x}T1u%Kc7Hb>",
            "0123456789abcdef0123456789abcdef",
            "correct horse battery staple",
        ] {
            assert_eq!(kind_of(text), None, "{text}");
        }
    }
}
