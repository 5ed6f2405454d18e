//! `WWW-Authenticate`: how a server wants requests to be authorized.

use http::HeaderMap;
use http::header::WWW_AUTHENTICATE;
use http_auth::{ChallengeParser, ChallengeRef};
use roadstead_http_client::ServerUrl;

use crate::PullError;

/// A way to authorize requests that the server offers and the mirror supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AuthChallenge {
    /// User name and password with each request.
    Basic,
    /// A token from a token server.
    Bearer(BearerChallenge),
}

/// The parameters of a `Bearer` challenge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BearerChallenge {
    /// The URL of the token server.
    pub(crate) realm: String,
    /// The registry's name at the token server.
    pub(crate) service: Option<String>,
    /// The rights that the request needs.
    pub(crate) scope: Option<String>,
}

impl BearerChallenge {
    /// The URL of the token server.
    pub(crate) fn url(&self) -> Result<ServerUrl, PullError> {
        ServerUrl::parse(&self.realm)
            .map_err(|reason| PullError::Invalid(format!("URL of its token server: {reason}")))
    }
}

impl AuthChallenge {
    /// The challenge to respond to: tokens are preferred, since a password would go to the registry with each request.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let headers = headers.get_all(WWW_AUTHENTICATE).iter();
        let texts = headers.filter_map(|header| header.to_str().ok());
        // The challenges after a malformed one cannot be told from its parameters.
        texts
            .flat_map(|text| ChallengeParser::new(text).map_while(Result::ok))
            .filter_map(|challenge| Self::supported(&challenge))
            .min_by_key(|challenge| *challenge == Self::Basic)
    }

    fn supported(challenge: &ChallengeRef<'_>) -> Option<Self> {
        if challenge.scheme.eq_ignore_ascii_case("basic") {
            return Some(Self::Basic);
        }
        let parameter = |name: &str| {
            let named = challenge
                .params
                .iter()
                .find(|(key, _)| key.eq_ignore_ascii_case(name));
            named
                .map(|(_, value)| value.to_unescaped())
                .filter(|value| !value.is_empty())
        };
        if !challenge.scheme.eq_ignore_ascii_case("bearer") {
            return None;
        }
        Some(Self::Bearer(BearerChallenge {
            realm: parameter("realm")?,
            service: parameter("service"),
            scope: parameter("scope"),
        }))
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn of(headers: &[&'static str]) -> Option<AuthChallenge> {
        let headers = headers
            .iter()
            .map(|text| (WWW_AUTHENTICATE, HeaderValue::from_static(text)));
        AuthChallenge::of(&headers.collect())
    }

    fn bearer(realm: &str, service: &str, scope: &str) -> AuthChallenge {
        let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        AuthChallenge::Bearer(BearerChallenge {
            realm: realm.to_owned(),
            service: text(service),
            scope: text(scope),
        })
    }

    #[test]
    fn the_challenges_of_public_registries_are_understood() {
        let docker = "Bearer realm=\"https://auth.docker.io/token\",service=\"registry.docker.io\",\
                      scope=\"repository:library/nginx:pull\"";
        let expected = bearer(
            "https://auth.docker.io/token",
            "registry.docker.io",
            "repository:library/nginx:pull",
        );
        assert_eq!(of(&[docker]), Some(expected));
        let quay = "Bearer realm=\"https://quay.io/v2/auth\",service=\"quay.io\"";
        assert_eq!(
            of(&[quay]),
            Some(bearer("https://quay.io/v2/auth", "quay.io", ""))
        );
        let ecr = "Basic realm=\"https://1.dkr.ecr.eu-west-1.amazonaws.com/\",service=\"ecr.amazonaws.com\"";
        assert_eq!(of(&[ecr]), Some(AuthChallenge::Basic));
    }

    #[test]
    fn a_token_is_preferred_among_several_challenges() {
        let expected = bearer("https://a.example/t", "a, b", "");
        let one = "Basic realm=\"x, y\", bearer REALM=\"https://a.example/t\", service=\"a, b\", Digest nonce=1";
        assert_eq!(of(&[one]).as_ref(), Some(&expected));
        let two = [
            "Basic realm=\"x\"",
            "Bearer realm=\"https://a.example/t\",service=\"a, b\"",
        ];
        assert_eq!(of(&two), Some(expected));
    }

    #[test]
    fn unsupported_challenges_are_ignored() {
        for headers in [
            &[][..],
            &[""],
            &["Negotiate"],
            &["Bearer service=\"a\""],
            &["Bearer realm=\"unfinished"],
            &["=,=,\"\""],
        ] {
            assert_eq!(of(headers), None, "{headers:?}");
        }
    }
}
