//! `WWW-Authenticate` (RFC 7235, RFC 6750 section 3, RFC 7617).

use crate::access::RequiredAccess;
use crate::request::ChallengeReason;

/// `Basic realm="…"`
pub(crate) fn basic(realm: &str) -> String {
    format!("Basic realm={}", quoted(realm))
}

/// `Bearer realm="…",service="…",scope="…",error="…"`
pub(crate) fn bearer(realm: &str, service: &str, scope: &str, reason: ChallengeReason) -> String {
    let mut text = format!("Bearer realm={},service={}", quoted(realm), quoted(service));
    if !scope.is_empty() {
        text.push_str(",scope=");
        text.push_str(&quoted(scope));
    }
    text.push_str(match reason {
        ChallengeReason::InvalidToken | ChallengeReason::Token(_) => r#",error="invalid_token""#,
        ChallengeReason::InsufficientScope => r#",error="insufficient_scope""#,
        ChallengeReason::Missing
        | ChallengeReason::Malformed
        | ChallengeReason::WrongCredentials => "",
    });
    text
}

/// The scope in the CNCF registry's format for `silly`: each action by itself.
pub(crate) fn silly_scope(wanted: &RequiredAccess) -> String {
    let each = wanted
        .pairs()
        .map(|(resource, action)| format!("{resource}:{}", action.as_str()));
    each.collect::<Vec<_>>().join(" ")
}

/// Whether a header may contain this text.
pub(crate) fn is_printable(text: &str) -> bool {
    !text.chars().any(char::is_control)
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_are_quoted() {
        assert_eq!(basic("Registry Realm"), r#"Basic realm="Registry Realm""#);
        assert_eq!(basic(r#"a"b\c"#), r#"Basic realm="a\"b\\c""#);
        assert_eq!(
            bearer(
                "https://auth",
                "reg",
                "repository:a:pull,push",
                ChallengeReason::InvalidToken
            ),
            r#"Bearer realm="https://auth",service="reg",scope="repository:a:pull,push",error="invalid_token""#
        );
        assert_eq!(
            bearer("r", "s", "", ChallengeReason::Missing),
            r#"Bearer realm="r",service="s""#
        );
    }

    #[test]
    fn silly_lists_each_action_by_itself() {
        let wanted = RequiredAccess::push(&"a".parse().unwrap());
        assert_eq!(silly_scope(&wanted), "repository:a:pull repository:a:push");
    }
}
