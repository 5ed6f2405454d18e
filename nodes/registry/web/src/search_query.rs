//! The text of a search, as people type or paste it: a word, a reference to an image, or a command that has one.

use roadstead_oci::{Digest, Name, Tag};

/// Shorter hexadecimal words, such as `cafe` and `2024`, are hardly meant as digests.
const SHORTEST_DIGEST: usize = 7;

/// The beginnings of `sha256` digests can be found; others only whole.
const SHORTENED: &str = "sha256";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SearchQuery {
    /// A part of the names of repositories. Empty for all.
    pub(crate) name: String,
    /// The name without its first component, if that looks like another registry. A mirror has it in its names.
    without_host: Option<String>,
    pub(crate) tag: Option<Tag>,
    pub(crate) digest: Option<Digest>,
    pub(crate) digest_beginning: Option<String>,
    /// The text is one word, which may be a part of a name, a tag, or a digest.
    pub(crate) is_word: bool,
}

impl SearchQuery {
    /// `host` is this registry as clients name it.
    pub(crate) fn parse(text: &str, host: &str) -> Self {
        let mut words = text.split_whitespace();
        let word = words
            .clone()
            .find(|word| word.contains(['/', '@']) && !is_path(word));
        let word = word.or_else(|| words.next_back()).unwrap_or_default();
        let word = word.trim_matches(['"', '\'', '`', ',']);
        let (is_url, word) = word
            .split_once("://")
            .map_or((false, word), |(scheme, rest)| {
                (scheme.starts_with("http"), rest)
            });
        let (first, rest) = word.split_once('/').unwrap_or((word, ""));
        let is_host = first.eq_ignore_ascii_case(host) || first.contains(':') && !rest.is_empty();
        let path = if is_host { rest } else { word };
        let path = path.strip_prefix("ui/").filter(|_| is_url).unwrap_or(path);
        let mut query = Self::of_path(path);
        // After a host, a word is a name.
        if is_host && query.is_word {
            query = Self {
                name: query.name,
                ..Self::default()
            };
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

    fn of_path(path: &str) -> Self {
        let is_digest = ["sha256:", "sha512:"].iter().any(|it| path.starts_with(it));
        let (image, digest) = match path.split_once('@') {
            None if is_digest => ("", Some(path)),
            None => (path, None),
            Some((image, digest)) => (image, Some(digest)),
        };
        let is_word = digest.is_none() && !path.contains([':', '/']);
        let (name, tag) = image
            .split_once(':')
            .unwrap_or((image, if is_word { image } else { "" }));
        // As for clients, a digest overrules the tag beside it.
        let tag = tag.parse().ok().filter(|_| digest.is_none());
        let digest = digest.unwrap_or(if is_word { path } else { "" });
        let digest = digest.trim_end_matches(['…', '.']).to_lowercase();
        let hex = digest.strip_prefix("sha256:").unwrap_or(&digest);
        let whole = digest
            .parse()
            .or_else(|_other| format!("{SHORTENED}:{hex}").parse::<Digest>());
        let is_beginning = whole.is_err()
            && hex.len() >= SHORTEST_DIGEST
            && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
        let mut query = Self {
            name: name.to_lowercase(),
            without_host: None,
            tag,
            digest: whole.ok(),
            digest_beginning: is_beginning.then(|| hex.to_owned()),
            is_word,
        };
        // A malformed tag or digest alone finds nothing, rather than everything.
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
        name.contains(&self.name)
            || self
                .without_host
                .as_ref()
                .is_some_and(|it| name.starts_with(it))
    }

    /// The repository that the text names if it begins with a host without a dot, such as a service of Compose.
    pub(crate) fn after_short_host(&self) -> Option<Name> {
        self.name.split_once('/')?.1.parse().ok()
    }

    /// The repositories that the text may name exactly.
    pub(crate) fn exact_names(&self) -> Vec<Name> {
        let names = std::iter::once(&self.name).chain(&self.without_host);
        names.filter_map(|name| name.parse().ok()).collect()
    }
}

/// A file or a volume in a command: `./data`, `data:/data`.
fn is_path(word: &str) -> bool {
    word.starts_with(['/', '.', '~', '$']) || (word.contains(":/") && !word.contains("://"))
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
        ] {
            assert_eq!(parsed(text), expected, "{text}");
        }
    }
}
