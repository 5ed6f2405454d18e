//! Masks tokens by their shape, in text that leaves the process.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};

/// Replaces a secret.
pub const MASK: &str = "REDACTED";

/// The beginning of a percent-encoded character, in any number of layers.
const PERCENT: &str = "%(?:25)*";

/// Each token has one of these texts: its beginning, or the upper bytes of a time.
const ACCESS: &str = "roadstead_";
const BRACES: [&str; 4] = ["eyJ", "eyA", "ewo", "ew0"];
const ZEROS: &str = "AAAAA";

static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
    let letter = format!("(?:[0-9A-Za-z]|{PERCENT}(?i:3[0-9]|[46][1-9a-f]|[57][0-9a]))");
    let base64 = format!("(?:{letter}|{})", any_of(&["-", "_"]));
    // Also an access token that lacks its end: the checksum is no secret.
    let access = format!("{}{letter}{{32,}}", any_of(&[ACCESS]));
    // The first two parts of a JWT begin with `{`, and a quote or white space.
    let (brace, dot) = (any_of(&BRACES), any_of(&["."]));
    let jwt = format!("(?:{brace}{base64}+{dot}){{2}}{base64}{{20,}}");
    // Bearer tokens and sessions begin with their kind, and two times whose upper bytes are zero.
    let kind = any_of(&["AQAAAA", "AgAAAA", "AwAAAA", "BAAAAA", "BQAAAA"]);
    let bearer = format!("{kind}{base64}{{6}}{}{base64}{{49,}}", any_of(&[ZEROS]));
    Regex::new(&format!("(?-u){access}|{jwt}|{bearer}")).expect("the pattern is constant")
});

/// Two quick searches cost a log half as much as that for the encoded forms.
static SIGNS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    let plain = format!("{ACCESS}|{}|{ZEROS}", BRACES.join("|"));
    ["%", &plain].map(|it| Regex::new(it).expect("a constant"))
});

/// A pattern for these ASCII words, in which each character may be percent-encoded.
fn any_of(words: &[&str]) -> String {
    let character = |code: u8| format!(r"(?:\x{code:02x}|{PERCENT}(?i:{code:02x}))");
    let words = words.iter().map(|it| it.bytes().map(character).collect());
    format!("(?:{})", words.collect::<Vec<String>>().join("|"))
}

/// The text without access tokens, bearer tokens, sessions and JWTs. JSON and quoted values stay valid.
pub fn mask_tokens(text: &str) -> Cow<'_, str> {
    if !SIGNS.iter().any(|it| it.is_match(text)) {
        return text.into();
    }
    TOKENS.replace_all(text, |found: &Captures<'_>| {
        let (token, start) = (&found[0], found.get(0).map_or(0, |it| it.start()));
        // Tokens have capitals, unlike a repository or a tag that ends with a hash.
        if !token.contains(|it: char| it.is_ascii_uppercase() || it == '%') {
            return token.to_owned();
        }
        let ends_escape = matches!(
            text.as_bytes()[..start],
            [.., b'\\'] | [.., b'\\', b'x', _] | [.., b'\\', b'u', _, _, _]
        );
        [token.split_at(ends_escape.into()).0, MASK].concat()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_and_escapes_remain_whole() {
        let name = format!("roadstead_{}%3Apull roadstead_lease_held", "0a".repeat(20));
        assert_eq!(mask_tokens(&name), name);
        let random = "aB1".repeat(16);
        let text = format!(r#""\roadstead_{random}", "\u001eyJa.eyJb.{random}""#);
        assert_eq!(mask_tokens(&text), r#""\rREDACTED", "\u001eREDACTED""#);
    }
}
