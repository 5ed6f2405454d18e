//! Masks secrets in request targets by their place. Tokens are also masked by their shape, at each output.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use roadstead_util::MASK;

use crate::byte_set::ByteSet;

/// A secret needs `=`, `@` or the `%` of their encodings. The targets of pulls have none, and are not searched.
static HARMLESS: ByteSet = ByteSet::printable_except(b"=@%");

/// A parameter holds a secret if its name contains one of these, ignoring case and punctuation.
const SECRET_PARTS: &[&str] = &[
    "token",
    "password",
    "passwd",
    "passphrase",
    "secret",
    "signature",
    "credential",
    "apikey",
    "accesskey",
    "authorization",
];

/// A parameter also holds a secret if it has one of these names. `_state` allows its holder to continue an upload; the
/// others are usual names of signatures and passwords.
const SECRET_NAMES: &[&str] = &[
    "state",
    "sig",
    "key",
    "pass",
    "pwd",
    "jwt",
    "code",
    "assertion",
];

/// The number of times that a text is decoded. A text with more layers of encoding counts as a secret.
const ROUNDS: usize = 5;

/// The request target with masked secrets: values of secret parameters, and user information.
pub fn uri(uri: &str) -> Cow<'_, str> {
    if HARMLESS.contains_all(uri.as_bytes()) {
        return Cow::Borrowed(uri);
    }
    let (target, fragment) = split_before(uri, '#');
    let (path, query) = split_before(target, '?');
    let path = mask_path(path);
    let query = mask_parameters(query);
    let fragment = mask_parameters(fragment);
    if let (Cow::Borrowed(_), Cow::Borrowed(_), Cow::Borrowed(_)) = (&path, &query, &fragment) {
        return Cow::Borrowed(uri);
    }
    Cow::Owned(format!("{path}{query}{fragment}"))
}

/// The text before the first `mark`, and the rest including it.
fn split_before(text: &str, mark: char) -> (&str, &str) {
    text.split_at(text.find(mark).unwrap_or(text.len()))
}

/// Masks a path, a URL up to its parameters, or the target of a `CONNECT`. A client that encodes the question mark, or
/// uses another separator, has its parameters in the path.
fn mask_path(path: &str) -> Cow<'_, str> {
    let without = without_user(path);
    let named = if path.starts_with('/') || path.contains("://") {
        without
    } else {
        without_user_in(path, "", path)
    };
    if !hides_secret(&named) {
        return named;
    }
    let shown = named.split(['%', ';', '&', '=']).next().unwrap_or_default();
    Cow::Owned(format!("{shown}{MASK}"))
}

/// `http://user:password@host/` without the user information.
fn without_user(target: &str) -> Cow<'_, str> {
    match target.split_once("://") {
        None => Cow::Borrowed(target),
        Some((scheme, rest)) => without_user_in(target, scheme, rest),
    }
}

/// `rest` begins with the authority; `scheme` is empty if there is none.
fn without_user_in<'a>(target: &'a str, scheme: &str, rest: &str) -> Cow<'a, str> {
    let (authority, path) = split_before(rest, '/');
    match authority.rsplit_once('@') {
        None | Some((MASK, _)) => Cow::Borrowed(target),
        Some((_, host)) if scheme.is_empty() => Cow::Owned(format!("{MASK}@{host}{path}")),
        Some((_, host)) => Cow::Owned(format!("{scheme}://{MASK}@{host}{path}")),
    }
}

/// A query or fragment including its mark, with masked secrets.
fn mask_parameters(parameters: &str) -> Cow<'_, str> {
    let pieces = || parameters.split_inclusive(SEPARATORS);
    if pieces().all(|piece| matches!(mask_piece(piece), Cow::Borrowed(_))) {
        return Cow::Borrowed(parameters);
    }
    Cow::Owned(pieces().map(mask_piece).collect())
}

/// A parameter with the separator after it.
fn mask_piece(piece: &str) -> Cow<'_, str> {
    let parameter = piece.trim_end_matches(SEPARATORS);
    let (_, end) = piece.split_at(parameter.len());
    let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
    if hides_secret(name) {
        Cow::Owned(format!("{MASK}{end}"))
    } else if parameter.contains('=') && (is_secret_name(name) || hides_secret(value)) {
        Cow::Owned(format!("{name}={MASK}{end}"))
    } else {
        Cow::Borrowed(piece)
    }
}

/// The separators of parameters that any server accepts.
const SEPARATORS: [char; 4] = ['?', '#', '&', ';'];

fn is_secret_name(name: &str) -> bool {
    let Some(name) = decoded(name).pop() else {
        return true;
    };
    let name = name
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|character| character.to_ascii_lowercase())
        .collect::<String>();
    SECRET_NAMES.contains(&name.as_str()) || SECRET_PARTS.iter().any(|part| name.contains(part))
}

/// Whether the text contains a URL with user information or a secret parameter, at any level of encoding.
fn hides_secret(text: &str) -> bool {
    let has_secret = |text: &Cow<'_, str>| {
        text.split(SEPARATORS)
            .filter_map(|piece| piece.split_once('='))
            .any(|(name, _)| is_secret_name(name))
            || matches!(without_user(text), Cow::Owned(_))
    };
    let forms = decoded(text);
    forms.is_empty() || forms.iter().any(has_secret)
}

/// The text, and the results of decoding it once, twice and so on until nothing is encoded. Empty if there are too many
/// layers.
fn decoded(text: &str) -> Vec<Cow<'_, str>> {
    let mut forms = vec![Cow::Borrowed(text)];
    for _ in 0..ROUNDS {
        let Some(last) = forms.last().filter(|last| last.contains('%')) else {
            return forms;
        };
        let next = percent_decode_str(last).decode_utf8_lossy().into_owned();
        if next == **last {
            return forms;
        }
        forms.push(Cow::Owned(next));
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn secrets_are_masked_and_the_rest_stays() {
        for (given, expected) in [
            ("/v2/", "/v2/"),
            ("/v2/a/tags/list?n=5&last=b", "/v2/a/tags/list?n=5&last=b"),
            (
                "/v2/a/blobs/uploads/1?_state=abc==&digest=sha256:00",
                "/v2/a/blobs/uploads/1?_state=REDACTED&digest=sha256:00",
            ),
            ("/?digest=1&_state=x", "/?digest=1&_state=REDACTED"),
            ("/?access_token=x;n=1", "/?access_token=REDACTED;n=1"),
            ("/?%74oken=x", "/?%74oken=REDACTED"),
            (
                "/?PassWord=x&&token=",
                "/?PassWord=REDACTED&&token=REDACTED",
            ),
            ("/?X-Amz-Signature=x", "/?X-Amz-Signature=REDACTED"),
            ("/?a=b?token=x", "/?a=b?token=REDACTED"),
            ("/?u=https%3A%2F%2Fh%2F%3Ftoken%3Dx&n=1", "/?u=REDACTED&n=1"),
            ("/?token", "/?token"),
            ("/cb#access_token=x", "/cb#access_token=REDACTED"),
            ("http://u:p@h:1/v2/?n=1", "http://REDACTED@h:1/v2/?n=1"),
            ("/?q=http://u:p@h/", "/?q=REDACTED"),
            ("/?http://u:p@h/", "/?REDACTED"),
            ("/?n=1%26token%3Dx&m=2", "/?n=REDACTED&m=2"),
            ("/?n%26token%3Dx&m=2", "/?REDACTED&m=2"),
            ("/?%2574oken=x", "/?%2574oken=REDACTED"),
            (
                "/v2/x?a=http%253A%252F%252Fu%253Ap%2540h",
                "/v2/x?a=REDACTED",
            ),
            ("/?a=%25252525252541", "/?a=REDACTED"),
            ("/?a=100%", "/?a=100%"),
            ("/?a=100%25", "/?a=100%25"),
            ("u:p@h:1", "REDACTED@h:1"),
            ("h:1", "h:1"),
            ("/a@b", "/a@b"),
            ("/%3Ftoken=x", "/REDACTED"),
            ("/%253Ftoken%253Dx?n=1", "/REDACTED?n=1"),
            ("/v2/;token=x", "/v2/REDACTED"),
            ("/v2/%61/tags/list", "/v2/%61/tags/list"),
            ("", ""),
        ] {
            assert_eq!(uri(given), expected, "{given}");
        }
    }

    proptest! {
        #[test]
        fn no_secret_value_remains(
            before in "[a-z=&;?/%]{0,20}",
            name in "(access_|%5F|x-)?(token|TOKEN|password|client-secret)",
            after in "([&;][a-z=&;]{0,10})?",
        ) {
            for mark in ["?", "%3F", ";", "%253f"] {
                let given = format!("/{before}{mark}{name}=HUSH{after}");
                let masked = uri(&given);
                prop_assert!(!masked.contains("HUSH"), "{}", masked);
            }
        }

        #[test]
        fn masking_twice_changes_nothing(given in ".{0,80}") {
            let once = uri(&given).into_owned();
            prop_assert_eq!(uri(&once).into_owned(), once);
        }
    }
}
