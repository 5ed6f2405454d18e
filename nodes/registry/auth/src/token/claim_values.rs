//! Finds claims by the names in the configuration, and shows their values in messages.

use serde_json::{Map, Value};

/// Characters of a value, and items of a list, that a message has at most.
const SHOWN_CHARS: usize = 200;
const SHOWN_ITEMS: usize = 30;

/// The claim with exactly this name, or else the nested one to which its dots lead. Keys may have dots themselves, as in
/// `kubernetes.io.namespace`. A name that leads to several nested claims finds none: a user may control one of them.
pub(crate) fn find_claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    if let Some(value) = claims.get(name) {
        return Some(value);
    }
    let mut found = Vec::new();
    collect(claims, name, &mut found);
    found.pop().filter(|_| found.is_empty())
}

fn collect<'a>(claims: &'a Map<String, Value>, name: &str, found: &mut Vec<&'a Value>) {
    found.extend(claims.get(name));
    for (key, value) in claims {
        let rest = name.strip_prefix(key.as_str());
        // The dots in the host of a URL separate no claims.
        let ends_in_host = key
            .split_once("://")
            .is_some_and(|(_, it)| !it.contains('/'));
        if let (Some(rest), Value::Object(inner), false) = (
            rest.and_then(|rest| rest.strip_prefix('.')),
            value,
            ends_in_host,
        ) {
            collect(inner, rest, found);
        }
    }
}

/// A text of another party: quoted, on one line, and short.
pub(crate) fn quoted(text: &str) -> String {
    let shown: String = text.chars().take(SHOWN_CHARS).collect();
    let more = if shown.len() < text.len() { "..." } else { "" };
    format!("{shown:?}{more}")
}

/// The first of these texts.
pub(crate) fn quoted_list<S: AsRef<str>>(texts: impl ExactSizeIterator<Item = S>) -> String {
    let more = texts.len().saturating_sub(SHOWN_ITEMS);
    let shown: Vec<String> = texts
        .take(SHOWN_ITEMS)
        .map(|it| quoted(it.as_ref()))
        .collect();
    match (shown.join(", "), more) {
        (list, _) if list.is_empty() => "none".to_owned(),
        (list, 0) => list,
        (list, more) => format!("{list} and {more} more"),
    }
}

/// The texts in a claim, which may be a list. Numbers and booleans are written as in JSON.
pub(super) fn claim_texts(claim: Option<&Value>) -> Vec<String> {
    let items = match claim {
        Some(Value::Array(items)) => items.as_slice(),
        other => other.map_or_default(std::slice::from_ref),
    };
    let text = |item: &Value| match item {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(item.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    items.iter().filter_map(text).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dots_lead_into_nested_claims_unless_they_are_ambiguous() {
        for (claims, name, expected) in [
            (json!({"a": {"b": 1}}), "a.b", Some(1)),
            (
                json!({"k.io": {"pod": {"name": 1}}}),
                "k.io.pod.name",
                Some(1),
            ),
            (json!({"a.b": 1, "a": {"b": 2}}), "a.b", Some(1)),
            (
                json!({"a.b": {"c": 1}, "a": {"b": {"c": 2}}}),
                "a.b.c",
                None,
            ),
            (json!({"a": {"b.c": 1, "b": {"c": 2}}}), "a.b.c", None),
            (json!({"a": [{"b": 1}], "b": 2}), "a.b", None),
            (
                json!({"https://a.example/": {"b": 1}}),
                "https://a.example/.b",
                Some(1),
            ),
            (
                json!({"https://a": {"example/b": 1}}),
                "https://a.example/b",
                None,
            ),
        ] {
            let found = find_claim(claims.as_object().unwrap(), name);
            assert_eq!(found.and_then(Value::as_u64), expected, "{claims}");
        }
    }

    #[test]
    fn shown_values_are_short_and_on_one_line() {
        assert_eq!(quoted("a\nb"), r#""a\nb""#);
        let shown = quoted_list(vec!["é".repeat(1000); 100].iter());
        assert!(
            shown.len() < 13_000 && shown.ends_with("and 70 more"),
            "{shown}"
        );
    }
}
