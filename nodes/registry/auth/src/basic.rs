//! `Authorization: Basic` (RFC 7617), and the schemes of `Authorization` headers.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use zeroize::Zeroizing;

use crate::MAX_HEADER;

/// Clients disagree about padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A user name and a password, not verified yet.
#[derive(derive_more::Debug)]
#[debug("BasicCredentials")]
pub(crate) struct BasicCredentials {
    pub(crate) user: String,
    pub(crate) password: Zeroizing<String>,
}

impl BasicCredentials {
    pub(crate) fn new(user: &str, password: &str) -> Self {
        let (user, password) = (user.to_owned(), Zeroizing::new(password.to_owned()));
        Self { user, password }
    }
}

/// The content of an `Authorization` header.
#[derive(Debug)]
pub(crate) enum BasicHeader {
    /// No header, or another scheme.
    Nothing,
    Credentials(BasicCredentials),
    Malformed,
}

/// Reads an `Authorization` header. Empty user and password count as no credentials: skopeo and podman answer a challenge
/// with them when no user is logged in.
pub(crate) fn parse(header: Option<&[u8]>) -> BasicHeader {
    let Some(encoded) = after_scheme(header, "basic") else {
        return BasicHeader::Nothing;
    };
    match decode(encoded) {
        Some(shown) if shown.user.is_empty() && shown.password.is_empty() => BasicHeader::Nothing,
        Some(shown) => BasicHeader::Credentials(shown),
        None => BasicHeader::Malformed,
    }
}

/// The value after the scheme, if the header has this scheme and is not too long.
pub(crate) fn after_scheme<'a>(header: Option<&'a [u8]>, scheme: &str) -> Option<&'a [u8]> {
    let header = header.filter(|header| header.len() <= MAX_HEADER)?;
    let space = header.iter().position(|b| *b == b' ')?;
    let (found, rest) = header.split_at(space);
    let rest = rest.trim_ascii();
    (found.eq_ignore_ascii_case(scheme.as_bytes()) && !rest.is_empty()).then_some(rest)
}

fn decode(encoded: &[u8]) -> Option<BasicCredentials> {
    let bytes = Zeroizing::new(BASE64.decode(encoded).ok()?);
    let text = str::from_utf8(&bytes).ok()?;
    // The first colon separates them: passwords may contain more.
    let (user, password) = text.split_once(':')?;
    Some(BasicCredentials::new(user, password))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shown(header: &str) -> Option<(String, String)> {
        match parse(Some(header.as_bytes())) {
            BasicHeader::Credentials(c) => Some((c.user.clone(), c.password.to_string())),
            BasicHeader::Nothing | BasicHeader::Malformed => None,
        }
    }

    #[test]
    fn the_first_colon_separates_user_and_password() {
        let of = |text: &str| shown(&format!("Basic {}", BASE64.encode(text)));
        let pair = |a: &str, b: &str| Some((a.to_owned(), b.to_owned()));
        assert_eq!(of("user:pass:word"), pair("user", "pass:word"));
        assert_eq!(of("jürgen:größe"), pair("jürgen", "größe"));
        assert_eq!(of("user:"), pair("user", ""));
        assert_eq!(of(":x"), pair("", "x"));
        assert_eq!(shown("bAsIc dXNlcjpwYXNz"), pair("user", "pass"));
        assert_eq!(shown("Basic  dTpwYQ "), pair("u", "pa"));
    }

    #[test]
    fn malformed_and_missing_credentials_differ() {
        for header in ["Basic !", "Basic dXNlcg==", "Basic /w==", "Basic dTpw dTpw"] {
            assert!(
                matches!(parse(Some(header.as_bytes())), BasicHeader::Malformed),
                "{header}"
            );
        }
        let long = format!("Basic {}", "A".repeat(MAX_HEADER));
        for header in [
            "",
            "Basic",
            "Basic ",
            "Bearer dTpw",
            "Basic Og==",
            "BasicdTpw",
            &long,
        ] {
            assert!(
                matches!(parse(Some(header.as_bytes())), BasicHeader::Nothing),
                "{header}"
            );
        }
        assert!(matches!(parse(None), BasicHeader::Nothing));
    }

    #[test]
    fn debug_output_has_no_credentials() {
        let shown = parse(Some(b"Basic dXNlcjpwYXNz"));
        assert_eq!(format!("{shown:?}"), "Credentials(BasicCredentials)");
    }

    proptest! {
        #[test]
        fn no_header_panics(header in prop::collection::vec(any::<u8>(), 0..200), encoded in any::<Vec<u8>>()) {
            drop(parse(Some(&header)));
            let mut basic = b"Basic ".to_vec();
            basic.extend_from_slice(&header);
            drop(parse(Some(&basic)));
            drop(parse(Some(format!("Basic {}", BASE64.encode(encoded)).as_bytes())));
        }
    }
}
