//! Finds access rules under a wrong name or indentation. Without them every user may do everything.
//!
//! They are recognized by their content and not by their name: files of the CNCF registry have similar names, such as `accesslog`.

use super::protections;
use crate::auth::AuthSettings;
use crate::findings::Findings;
use crate::mistake::{Mistake, ValueOrigin};
use crate::node::{ConfigNode, RepeatedKey};
use crate::suggest::{is_mistyped, resembles};
use crate::suspect::is_within;

const LISTS: [&str; 2] = ["rules", "identities"];

const FAULT: &str = "is not a setting";
const NO_RULES: &str = "every user could do everything";

fn has_any(node: &ConfigNode, names: &[&str]) -> bool {
    let mut entries = node.entries().iter();
    entries.any(|(name, _)| names.contains(&name.to_lowercase().as_str()))
}

fn holds_rule(node: &ConfigNode) -> bool {
    let subjects = ["users", "groups", "anonymous", "claims"];
    has_any(node, &["actions"]) && has_any(node, &subjects) || node.children().any(holds_rule)
}

impl Findings {
    /// Reports access rules that are not read at all.
    fn lost_rules(&mut self, key: &str, origin: ValueOrigin, fault: &str, remedy: &str) {
        let reason = format!("{fault}, so {NO_RULES}; {remedy}");
        self.lost_access.push(Mistake::new(key, origin, reason));
    }

    /// Reports a key in `access` that is not read as it is written.
    fn in_access(&mut self, key: &str, origin: ValueOrigin, fault: &str, remedy: &str) {
        let reason = format!("{fault}, so a rule may allow more than was meant; {remedy}");
        self.mistakes.push(Mistake::new(key, origin, reason));
    }
}

/// Looks at a key of the file that the format does not have.
pub(super) fn unknown_key((key, name, value): (&str, &str, &ConfigNode), findings: &mut Findings) {
    let origin = value.origin.clone();
    let is_top_map = key == name && !value.entries().is_empty();
    if is_within(key, "access") {
        let remedy = "correct its spelling or indentation, or remove it";
        findings.in_access(key, origin, FAULT, remedy);
        return;
    }
    if is_mistyped(name, "blocked") && value.is_set() {
        findings.in_access(key, origin.clone(), FAULT, "indent it below access");
    }
    if holds_rule(value)
        || resembles(name, "access") && has_any(value, &LISTS)
        || is_top_map && is_mistyped(name, "access")
    {
        let remedy = "write the rules below access, which has no indentation";
        findings.lost_rules(key, origin.clone(), FAULT, remedy);
    }
    protections::ignored((key, key), value, FAULT, findings);
    if is_top_map && is_mistyped(name, "auth") {
        let mistake = Mistake::new(key, origin, FAULT);
        findings.protections.push(("auth".to_owned(), mistake));
    }
}

/// Looks at a key that a map has twice: two maps are merged, and any other value replaces the first.
pub(super) fn repeated_key(key: &str, repeated: &RepeatedKey, findings: &mut Findings) {
    let (origin, earlier) = (&repeated.origin, &repeated.earlier);
    if key == "access" && holds_rule(earlier) {
        findings.lost_rules(key, origin.clone(), "is repeated", "write it once");
    }
    if is_within(key, "access.identities")
        || is_within(key, "access.blocked")
        || key == "access" && has_any(earlier, &["blocked"])
    {
        let remedy = "write it once, or begin the next item of the list with a dash";
        findings.in_access(key, origin.clone(), "is repeated", remedy);
    }
}

/// Looks at a variable that names no key. Other programs have variables such as `REGISTRY_ACCESS_TOKEN`.
pub(super) fn unknown_variable(variable: &str, parts: &[String], findings: &mut Findings) {
    let (key, origin) = (parts.join("."), ValueOrigin::Variable(variable.to_owned()));
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let is_list = |name: &str| LISTS.iter().any(|list| is_mistyped(name, list));
    let has_rules = |pair: &[&str]| matches!(pair, [outer, list] if resembles(outer, "access") && is_list(list));
    if matches!(parts[..], ["access", list, _, ..] if LISTS.contains(&list) || list == "blocked") {
        findings.in_access(&key, origin, FAULT, "correct or remove the variable");
    } else if parts.windows(2).any(has_rules)
        || matches!(parts[..], [name] if is_mistyped(name, "access"))
    {
        let remedy = "begin the name with REGISTRY_ACCESS_RULES or REGISTRY_ACCESS_IDENTITIES";
        findings.lost_rules(&key, origin, FAULT, remedy);
    }
}

/// Looks at a line of a second document.
pub(super) fn ignored_line(line: &str, number: usize, findings: &mut Findings) {
    let fault = "is in a second document, which is not read";
    let remedy = "remove the --- above it";
    let name = line.split(':').next().unwrap_or_default();
    let origin = ValueOrigin::Line(number);
    let key = match (name, name.trim()) {
        ("access", _) => return findings.lost_rules(name, origin, fault, remedy),
        (_, "blocked") => return findings.in_access("access.blocked", origin, fault, remedy),
        ("auth", _) => "auth",
        (_, "tls") => "http.tls",
        (_, "clientcas") => "http.tls.clientcas",
        _ => return,
    };
    let mistake = Mistake::new(key, origin, fault);
    findings.protections.push((key.to_owned(), mistake));
}

/// Decides, once all variables are applied, which protections were written but are not in force. Misplaced access rules
/// are a mistake. A misplaced login or TLS is only doubtful, since the CNCF registry starts with such a file.
pub(crate) fn settle_guards(
    root: &ConfigNode,
    auth: &AuthSettings,
    has_access: bool,
    findings: &mut Findings,
) {
    if !has_access {
        findings.mistakes.append(&mut findings.lost_access);
    }
    // An incomplete section is a mistake already.
    if findings.mistakes.is_empty() {
        protections::written("", root, findings);
    }
    protections::settle(root, findings);

    // To turn a file's login off with `REGISTRY_AUTH=none`, an operator has to empty its rules, too.
    let is_waived = matches!(auth, AuthSettings::None) && root.at("auth.none").is_some();
    if let Some(empty) = root.get("access").filter(|it| it.is_blank() && !is_waived) {
        let reason = format!("is empty, so {NO_RULES}; write rules, or remove it");
        let mistake = Mistake::new("access", empty.origin.clone(), reason);
        findings.mistakes.push(mistake);
    }
}

#[cfg(test)]
mod tests {
    use super::protections::NO_LOGIN;
    use crate::{Config, LoadedConfig, Mistakes};

    const LOGIN: &str = "{htpasswd: {realm: r, path: /p}}";
    const RULES: &str = "[{users: [u], actions: [catalog]}]";

    fn load(yaml: &str, variable: &str) -> Result<LoadedConfig, Mistakes> {
        let yaml = yaml.replace("LOGIN", LOGIN).replace("RULES", RULES);
        let text = format!("version: 0.1\nstorage: inmemory\n{yaml}\n");
        Config::load(&text, [(variable.to_owned(), "x".to_owned())])
    }

    #[test]
    fn misspelt_or_misplaced_access_rules_are_a_mistake() {
        for (yaml, variable) in [
            ("auth: LOGIN\nacces: {rules: RULES}", ""),
            ("auth: LOGIN\nAccess: {groups: {a: [b]}}", ""),
            ("auth: LOGIN\nacl: RULES", ""),
            ("auth: LOGIN\naccess:\nrules: RULES", ""),
            (
                "auth: {htpasswd: {realm: r, path: /p, access: {rules: RULES}}}",
                "",
            ),
            ("auth: LOGIN\n---\naccess: {rules: RULES}", ""),
            ("auth: LOGIN", "REGISTRY_ACCES_RULES"),
            ("auth: LOGIN", "REGISTRY_ACCESS_RULE"),
            ("auth: LOGIN", "REGISTRY_AUTH_HTPASSWD_ACCESS_RULES_0_USERS"),
        ] {
            let refused = load(yaml, variable).unwrap_err().to_string();
            assert!(refused.contains(super::NO_RULES), "{yaml}: {refused}");
        }
    }

    #[test]
    fn empty_or_emptied_access_rules_are_a_mistake() {
        let load = |yaml: &str, variables: &[(&str, &str)]| {
            let text = format!("version: 0.1\nstorage: inmemory\nauth: {LOGIN}\n{yaml}\n");
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            Config::load(&text, variables.iter().map(owned))
        };
        let rules = format!("access: {{rules: {RULES}}}");

        for empty in [
            "",
            "~",
            "null",
            "''",
            "{}",
            "[]",
            "{rules: }",
            "{rules: []}",
        ] {
            assert!(load(&format!("access: {empty}"), &[]).is_err(), "{empty}");
            let emptied = load(&rules, &[("REGISTRY_ACCESS", empty)]);
            assert!(emptied.is_err(), "{empty}");
        }
        assert!(load(&rules, &[("REGISTRY_ACCESS_RULES", "")]).is_err());
        assert!(load(&rules, &[("REGISTRY_ACCESS", "{blocked: []}")]).is_err());
        assert!(Config::load("version: 0.1\nstorage: inmemory\naccess:\n", []).is_err());

        load("access: {blocked: []}", &[]).unwrap();
        load(
            &rules,
            &[("REGISTRY_AUTH", "none"), ("REGISTRY_ACCESS", "")],
        )
        .unwrap();
    }

    #[test]
    fn a_key_in_access_that_is_not_read_as_written_is_a_mistake() {
        let identity = "issuer: 'https://a.example', audience: a, claims: {a: b}, repositories: [a], actions: [pull]";
        let with = |more| format!("auth: LOGIN\naccess: {{identities: [{{{identity}, {more}}}]}}");
        let plain = with("");
        load(&plain, "").unwrap();

        for (yaml, variable) in [
            (with("ref: main"), ""),
            (with("claims: {c: d}"), ""),
            (format!("{plain}\nblocked: [a]"), ""),
            (plain, "REGISTRY_ACCESS_IDENTITIES_0_REF"),
        ] {
            let refused = load(&yaml, variable).unwrap_err().to_string();
            assert!(refused.contains("may allow more"), "{yaml}: {refused}");
        }
    }

    #[test]
    fn a_lost_login_is_doubtful() {
        for (yaml, variable, consequence) in [
            ("Auth: LOGIN", "", NO_LOGIN),
            ("authentication: LOGIN", "", NO_LOGIN),
            ("http: {auth: LOGIN}", "", NO_LOGIN),
            ("auth:\nhtpasswd: {realm: r, path: /p}", "", NO_LOGIN),
            ("---\nauth: LOGIN", "", NO_LOGIN),
            ("", "REGISTRY_AUHT_HTPASSWD_PATH", NO_LOGIN),
        ] {
            let checked = load(yaml, variable).unwrap().without_suspects();
            let refused = checked.unwrap_err().to_string();
            assert!(refused.contains(consequence), "{yaml}: {refused}");
        }
    }

    #[test]
    fn similar_names_of_other_programs_are_not_doubtful() {
        for (yaml, variable) in [
            ("accesslog: {disabled: true}", "REGISTRY_ACCESS_TOKEN"),
            ("authors: {a: b}", "REGISTRY_ACCESS_KEY_ID"),
            ("auth: LOGIN\nold_auth: LOGIN", "REGISTRY_HTPASSWD_PATH"),
        ] {
            assert!(
                load(yaml, variable).unwrap().without_suspects().is_ok(),
                "{yaml}"
            );
        }
    }
}
