//! `access.blocked`: digests that the registry refuses. Roadstead's own.

use std::collections::BTreeMap;

use roadstead_oci::Digest;

use crate::node::{ConfigNode, NodeValue};
use crate::reader::SettingReader;
use crate::scalar::InvalidValue;

/// Each blocked digest, with the operator's reason.
pub type BlockedDigests = BTreeMap<Digest, String>;

const WRITE_DIGEST: &str =
    "write sha256: and all 64 hex digits, as `docker images --digests` shows them";

pub(crate) fn read(reader: &mut SettingReader<'_>) -> BlockedDigests {
    let entries = reader.each("access.blocked", |entry| {
        let reason = entry.text("reason");
        let digest = entry.required("digest", WRITE_DIGEST, pasted_digest)?;
        Some((
            digest,
            reason.unwrap_or_else(|| "no reason given".to_owned()),
        ))
    });
    entries.into_iter().collect()
}

/// Advisories write digests in upper case, after an image's name, or without the algorithm.
fn pasted_digest(text: &str) -> Result<Digest, InvalidValue> {
    let text = text.trim().to_ascii_lowercase();
    let named = text.split_once('@');
    let digest = named.map_or(text.as_str(), |(_name, digest)| digest);
    let parsed = digest
        .parse()
        .or_else(|_| format!("sha256:{digest}").parse());
    // A text with spaces or commas may hold several digests.
    let parsed = parsed.ok().filter(|_| !text.contains([' ', ',', '\n']));
    parsed.ok_or_else(|| InvalidValue::new(format!("is not one digest; {WRITE_DIGEST}")))
}

/// Makes each bare digest an item with the key `digest`.
pub(crate) fn expand_digests(node: &mut ConfigNode, path: &[&str]) {
    match (&mut node.kind, path) {
        (NodeValue::Map(entries), [name, below @ ..]) => {
            let named = entries.iter_mut().filter(|(key, _)| key == name);
            named.for_each(|(_, value)| expand_digests(value, below));
        }
        (NodeValue::Seq(items), []) => items.iter_mut().for_each(|it| expand_digests(it, &[])),
        (NodeValue::Scalar(text), []) if !text.is_empty() => {
            node.kind = NodeValue::Map(vec![("digest".to_owned(), node.clone())]);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Mistakes};

    const LOGIN: &str = "auth: {htpasswd: {realm: r, path: /p}}\n";
    const RULES: &str = "[{users: [u], actions: [catalog]}]";

    fn load(yaml: &str) -> Result<Config, Mistakes> {
        let yaml = yaml.replace("LOGIN ", LOGIN).replace("RULES", RULES);
        let yaml = yaml.replace("HEX", &"ab".repeat(32));
        let yaml = yaml.replace("UPPER", &"AB".repeat(32));
        let loaded = Config::load(&format!("version: 0.1\nstorage: inmemory\n{yaml}\n"), [])?;
        Ok(loaded.without_suspects()?.config)
    }

    #[test]
    fn pasted_digests_are_blocked_without_auth_and_without_rules() {
        for list in [
            "[{digest: 'sha256:HEX', reason: why}]",
            "{digest: 'sha256:HEX'}",
            "['SHA256:UPPER']",
            "['localhost:5000/a/b:v1@sha256:HEX']",
            "[HEX]",
            "sha256:HEX",
        ] {
            for login in ["", "LOGIN "] {
                let config = load(&format!("{login}access:\n  blocked: {list}")).unwrap();
                let blocked: Vec<_> = config.blocked.keys().map(ToString::to_string).collect();
                assert_eq!(blocked, [format!("sha256:{}", "ab".repeat(32))], "{list}");
                assert_eq!(config.access, None);
            }
        }
        let appended = load("LOGIN access: {rules: RULES}\naccess: {blocked: [HEX]}").unwrap();
        assert!(appended.access.is_some() && !appended.blocked.is_empty());
        assert!(load("access:\n  blocked:").unwrap().blocked.is_empty());
    }

    #[test]
    fn no_entry_and_no_rule_is_lost_silently() {
        for (yaml, message) in [
            ("access: {blocked: ['nginx:latest']}", "not one digest"),
            ("access: {blocked: ['sha256:abab']}", "not one digest"),
            ("access: {blocked: ['HEX a@sha256:HEX']}", "not one digest"),
            ("access: {blocked: [{reason: why}]}", "is missing"),
            (
                "access: {blocked: [{digest: HEX, digest: HEX}]}",
                "is repeated",
            ),
            ("access: {blocked: [HEX], blocked: [HEX]}", "is repeated"),
            (
                "access: {blocked: [HEX]}\naccess: {blocked: []}",
                "is repeated",
            ),
            ("access:\nblocked: ['sha256:HEX']", "indent it below access"),
            (
                "LOGIN access: {rules: RULES}\n---\naccess:\n  blocked: [HEX]",
                "second document",
            ),
            (
                "LOGIN access: {rules: RULES}\naccess:",
                "could do everything",
            ),
            (
                "LOGIN access: {blocked: [HEX]}\nrules: RULES",
                "could do everything",
            ),
            (
                "LOGIN access: {blocked: [HEX], rule: RULES}",
                "access.rules",
            ),
        ] {
            let refused = load(yaml).unwrap_err().to_string();
            assert!(refused.contains(message), "{yaml}: {refused}");
        }
    }

    #[test]
    fn a_delay_needs_a_unit() {
        let config = load("mirrors: {a.example: {delay: 72h}}").unwrap();
        assert_eq!(config.mirrors[0].delay.as_secs(), 72 * 3600);
        assert!(load("mirrors: {a.example: {delay: 72}}").is_err());
    }
}
