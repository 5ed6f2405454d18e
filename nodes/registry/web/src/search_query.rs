//! The text of a search, as people type or paste it: a word, a reference to an image, or a command that has one.

mod pasted;

use roadstead_oci::{Digest, Name, Tag};

use pasted::PastedText;

/// Shorter hexadecimal words, such as `cafe` and `2024`, are hardly meant as digests.
const SHORTEST_DIGEST: usize = 7;

/// The algorithm of a digest that is typed without one. Only its digests can be found by their beginning.
const DEFAULT_ALGORITHM: &str = "sha256";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SearchQuery {
    /// A part of the names of repositories. Empty for all.
    pub(crate) name: String,
    /// The name without its first component, if that looks like the host of another registry. Both forms are searched,
    /// because the names of a mirror's repositories may include the host.
    without_host: Option<String>,
    /// Further parts of the names, from a text of several words.
    more_words: Vec<String>,
    pub(crate) tag: Option<Tag>,
    pub(crate) digest: Option<Digest>,
    pub(crate) digest_beginning: Option<String>,
    /// The text is one word, which may be a part of a name, a tag, or a digest.
    pub(crate) is_word: bool,
}

impl SearchQuery {
    /// `host` is this registry as clients name it.
    pub(crate) fn parse(text: &str, host: &str) -> Self {
        let pasted = PastedText::parse(text, host);
        let mut reference = pasted.reference;
        let mut is_url = false;
        if let Some((scheme, rest)) = reference.split_once("://") {
            is_url = scheme.starts_with("http");
            reference = rest;
        }

        let (first, rest) = reference.split_once('/').unwrap_or((reference, ""));
        let has_port = first.contains(':') && !rest.is_empty();
        let is_host = first.eq_ignore_ascii_case(host) || has_port;
        let mut path = if is_host { rest } else { reference };
        // The URL of a page of the web UI has the reference after `ui/`.
        if is_url {
            path = path.strip_prefix("ui/").unwrap_or(path);
        }

        let of_api = reference_in_api_path(path);
        let mut query = Self::of_path(of_api.as_deref().unwrap_or(path));
        // A single word after a host or beside others can only be a repository's name, not a tag or a digest.
        if (is_host || !pasted.more_words.is_empty()) && query.is_word {
            query = Self {
                name: query.name,
                ..Self::default()
            };
        }

        query.more_words = pasted.more_words;
        if let Some(version) = pasted.version
            && query.digest.is_none()
        {
            query.tag = as_tag(version);
            query.is_word = false;
        }

        if let Some((first, rest)) = query.name.split_once('/')
            && (first.contains('.') || first == "localhost")
            && !rest.is_empty()
            && !is_host
        {
            query.without_host = Some(rest.to_owned());
        }
        query
    }

    /// Parses `name:tag@digest`, in which each part is optional.
    fn of_path(path: &str) -> Self {
        let (image, digest) = match path.split_once('@') {
            None if has_algorithm(path) => ("", Some(path)),
            None => (path, None),
            Some((image, digest)) => (image, Some(digest)),
        };

        // A single word is tried as a name, as a tag and as a digest.
        let is_word = digest.is_none() && !path.contains([':', '/']);
        let default_part = if is_word { path } else { "" };

        let (name, tag) = image.split_once(':').unwrap_or((image, default_part));
        // As in `docker pull`, a digest overrules the tag beside it.
        let tag = if digest.is_some() { None } else { as_tag(tag) };

        // A digest that was copied in its shortened form may end with an ellipsis.
        let digest = digest.unwrap_or(default_part);
        let digest = digest.trim_end_matches(['…', '.']).to_lowercase();
        let hex = digest.strip_prefix("sha256:").unwrap_or(&digest);
        let whole = digest
            .parse()
            .or_else(|_other| format!("{DEFAULT_ALGORITHM}:{hex}").parse::<Digest>());
        let is_beginning = whole.is_err()
            && hex.len() >= SHORTEST_DIGEST
            && hex.bytes().all(|byte| byte.is_ascii_hexdigit());

        let mut query = Self {
            name: name.to_lowercase(),
            without_host: None,
            more_words: Vec::new(),
            tag,
            digest: whole.ok(),
            digest_beginning: is_beginning.then(|| hex.to_owned()),
            is_word,
        };

        // An empty name matches every repository. Search for a malformed tag or digest as a name, so that it finds nothing.
        if name.is_empty() && !query.names_image() {
            path.clone_into(&mut query.name);
        }
        query
    }

    /// Whether the text is a reference with a tag or a digest.
    pub(crate) fn wants_image(&self) -> bool {
        self.names_image() && !self.is_word
    }

    pub(crate) fn names_image(&self) -> bool {
        self.tag.is_some() || self.digest.is_some() || self.digest_beginning.is_some()
    }

    pub(crate) fn matches(&self, name: &Name) -> bool {
        let name = name.as_str();
        let without_host = self.without_host.as_ref();
        let has_name = name.contains(&self.name)
            || without_host.is_some_and(|prefix| name.starts_with(prefix));
        has_name && self.more_words.iter().all(|word| name.contains(word))
    }

    /// The repository that the text names if it begins with a host without a dot, such as a service of Compose.
    pub(crate) fn after_short_host(&self) -> Option<Name> {
        let (_host, name) = self.name.split_once('/')?;
        name.parse().ok()
    }

    /// The repositories that the text may name exactly.
    pub(crate) fn exact_names(&self) -> Vec<Name> {
        let names = std::iter::once(&self.name).chain(&self.without_host);
        let names = names.filter_map(|name| name.parse().ok());
        names.filter(|name| self.matches(name)).collect()
    }
}

/// The image or layer that a request of the API names, as in the logs and errors of clients.
fn reference_in_api_path(path: &str) -> Option<String> {
    let path = path.trim_start_matches('/').strip_prefix("v2/")?;
    let (route, reference) = path.split('?').next()?.rsplit_once('/')?;
    let name = route
        .strip_suffix("/manifests")
        .or_else(|| route.strip_suffix("/blobs"))?;

    let separator = if has_algorithm(reference) { '@' } else { ':' };
    Some(format!("{name}{separator}{reference}"))
}

/// Tags cannot have the plus sign of a version, so Helm pushes an underscore instead.
fn as_tag(text: &str) -> Option<Tag> {
    text.replace('+', "_").parse().ok()
}

/// The tag or digest in the text of a repository's filter, which may be a whole reference or command.
pub(crate) fn tag_filter(text: &str) -> String {
    let pasted = PastedText::parse(text, "");
    let last_part = pasted.reference.rsplit('/').next().unwrap_or_default();

    let filter = match (last_part.split_once('@'), last_part.split_once(':')) {
        (Some((_name, digest)), _) => digest,
        _ if has_algorithm(last_part) => last_part,
        (None, Some((_name, tag))) => tag,
        (None, None) => pasted.version.unwrap_or(text),
    };
    filter.trim_end_matches('…').replace('+', "_")
}

fn has_algorithm(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    lower.starts_with("sha256:") || lower.starts_with("sha512:")
}

/// Whether the text is a digest, whole or as pages shorten it, rather than the hash of a commit.
pub(crate) fn is_digest(text: &str) -> bool {
    let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    has_algorithm(text) || (is_hex && matches!(text.len(), 12 | 64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> String {
        let query = SearchQuery::parse(text, "registry.test:5000");
        let digest = query.digest.map(|it| crate::format::short(&it));
        let parts = [
            Some(query.name),
            query.without_host,
            query.tag.map(|it| it.to_string()),
            digest.or(query.digest_beginning),
        ];
        parts.map(Option::unwrap_or_default).join("|")
    }

    #[test]
    fn references_are_understood_as_people_paste_them() {
        let hex = "ab".repeat(32);
        for (text, expected) in [
            ("App", "app||App|"),
            ("team/app", "team/app|||"),
            ("team/app:V1", "team/app||V1|"),
            (":v1", "||v1|"),
            ("registry.test:5000", "|||"),
            ("registry.test:5000/app", "app|||"),
            (
                "docker pull Registry.test:5000/team/app:v1",
                "team/app||v1|",
            ),
            ("image: \"localhost:80/app:v1\"", "app||v1|"),
            (
                "oci://other.test/charts/app",
                "other.test/charts/app|charts/app||",
            ),
            ("https://registry.test:5000/ui/team/app:v1", "team/app||v1|"),
            (
                &format!("team/app:v1@sha256:{hex}"),
                "team/app|||abababababab",
            ),
            (&format!("sha256:{hex}"), "|||abababababab"),
            ("sha256:ABABABA…", "|||abababa"),
            ("abababababab", "abababababab||abababababab|abababababab"),
            ("sha256:xyz", "sha256:xyz|||"),
            ("team/app:", "team/app|||"),
            ("charts/web:1.1.0+build.5", "charts/web||1.1.0_build.5|"),
            (
                "docker pull --platform linux/arm64 registry.test:5000/app:v1",
                "app||v1|",
            ),
            ("docker pull --platform=linux/arm64 app:v1", "app||v1|"),
            (
                "podman run --rm -p 80:80 -e A=b/c --name x team/app:v1 ls a/b",
                "team/app||v1|",
            ),
            ("docker run --rm app:v1", "app||v1|"),
            (
                "kubectl set image deploy/web web=app:v1 -n shop",
                "app||v1|",
            ),
            (
                "abababababab: Pull complete",
                "abababababab||abababababab|abababababab",
            ),
            (
                "http://registry.test:5000/v2/team/app/manifests/v1?ns=docker.io",
                "team/app||v1|",
            ),
            (&format!("/v2/app/blobs/sha256:{hex}"), "app|||abababababab"),
            (
                "kubectl run web --image=team/app:v1 -n shop",
                "team/app||v1|",
            ),
            ("FROM --platform=linux/amd64 app:v1 AS build", "app||v1|"),
            (
                "helm install web oci://registry.test:5000/charts/web --version 1.1.0+b --plain-http",
                "charts/web||1.1.0_b|",
            ),
            (
                "Failed to pull image \"registry.test:5000/app:v1\": rpc error",
                "app||v1|",
            ),
        ] {
            assert_eq!(parsed(text), expected, "{text}");
        }
    }

    #[test]
    fn each_word_must_be_in_the_name() {
        let query = SearchQuery::parse("Payments api", "registry.test:5000");
        let matches = |name: &str| query.matches(&name.parse().unwrap());
        assert!(matches("payments/api") && matches("api/payments"));
        assert!(!matches("shop/api") && !query.names_image());
    }

    #[test]
    fn the_filter_of_a_repository_takes_whole_references() {
        for (text, filter) in [
            ("RC", "RC"),
            ("1.1.0+build.5", "1.1.0_build.5"),
            ("team/app:v1", "v1"),
            ("docker pull host:5000/app:v1", "v1"),
            ("host:5000/app:v1@sha256:abcdef", "sha256:abcdef"),
            ("sha256:abcdef…", "sha256:abcdef"),
        ] {
            assert_eq!(tag_filter(text), filter, "{text}");
        }
    }
}
