//! Finds the reference to an image in a command, a line of a manifest or an error message.

use super::is_digest;

/// First words that make a text a command, whose other words are no parts of a name.
const CLIENTS: [&str; 14] = [
    "cosign", "crane", "crictl", "ctr", "docker", "from", "helm", "kubectl", "nerdctl", "ollama",
    "oras", "podman", "skopeo", "sudo",
];

/// A command has at least its client, a verb and a reference. `docker cache` is two parts of a name.
const SHORTEST_COMMAND: usize = 3;

#[derive(Debug, Default)]
pub(super) struct PastedText<'a> {
    pub(super) reference: &'a str,
    /// The value of Helm's `--version`.
    pub(super) version: Option<&'a str>,
    /// The other words, if the text is only words.
    pub(super) more_words: Vec<String>,
}

/// How much a word looks like a reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// A file, a port, a platform or a variable.
    None,
    Word,
    /// It may be the value of that option.
    NameAfterOption,
    /// `team/app`, `app:v1`
    Name,
    WithHostOrDigest,
    OfThisRegistry,
}

impl<'a> PastedText<'a> {
    /// `host` is this registry as clients name it.
    pub(super) fn parse(text: &'a str, host: &str) -> Self {
        let words: Vec<&str> = text.split_whitespace().collect();
        if let [word] = words[..] {
            return Self {
                reference: unquoted(word),
                ..Self::default()
            };
        }

        // docker reports the progress of a layer as `05cb6dab969d: Pull complete`.
        let first = words.first().and_then(|word| word.strip_suffix(':'));
        if let Some(layer) = first.filter(|word| is_digest(word)) {
            return Self {
                reference: layer,
                ..Self::default()
            };
        }

        let mut pasted = Self::default();
        let mut best = Likeness::None;
        for (option, word) in operands(&words) {
            let likeness = match option {
                Some("--version") => {
                    pasted.version = Some(word);
                    continue;
                }
                Some("--image") => Likeness::OfThisRegistry,
                _ => Likeness::of(word, option.is_some(), host),
            };

            // A command has its verbs and options before the image, and the container's arguments after it.
            if likeness > best || (likeness == best && best < Likeness::Name) {
                (pasted.reference, best) = (word, likeness);
            }
        }

        // An empty reference would match every repository.
        if pasted.reference.is_empty() {
            pasted.reference = text;
        }

        if !is_command(&words) && best <= Likeness::Name && !pasted.reference.contains('/') {
            let others = words.iter().map(|word| unquoted(word));
            let others = others.filter(|word| *word != pasted.reference);
            pasted.more_words = others.map(str::to_lowercase).collect();
        }
        pasted
    }
}

/// The words that are no options, each with the option right before it.
fn operands<'a>(words: &[&'a str]) -> Vec<(Option<&'a str>, &'a str)> {
    let mut operands = Vec::new();
    let mut option = None;
    let sets_image = words
        .array_windows::<2>()
        .any(|pair| *pair == ["set", "image"]);
    for word in words {
        // `kubectl set image` takes `CONTAINER=IMAGE`.
        if sets_image
            && !word.starts_with('-')
            && let Some((_container, image)) = word.split_once('=')
        {
            option = None;
            operands.push((Some("--image"), unquoted(image)));
        } else if !word.starts_with('-') {
            operands.push((option.take(), unquoted(word)));
        } else if let Some((name, value)) = word.split_once('=') {
            option = None;
            operands.push((Some(name), unquoted(value)));
        } else {
            option = Some(*word);
        }
    }
    operands
}

fn is_command(words: &[&str]) -> bool {
    let first = words.first().map_or_default(|word| word.to_lowercase());
    let has_client =
        CLIENTS.contains(&first.as_str()) && (words.len() >= SHORTEST_COMMAND || first == "from");

    // An option, a prompt, or a key such as `image:`.
    let is_syntax = |word: &&str| word.starts_with(['-', '$']) || word.ends_with(':');
    has_client || words.iter().any(is_syntax)
}

/// Without the quotes and punctuation of the text around it.
fn unquoted(word: &str) -> &str {
    const QUOTES: [char; 3] = ['"', '\'', '`'];

    let quoted = word.strip_prefix(QUOTES);
    let quoted = quoted.and_then(|rest| rest.split(QUOTES).next());
    quoted
        .unwrap_or(word)
        .trim_matches(['"', '\'', '`', ',', ';'])
}

impl Likeness {
    fn of(word: &str, follows_option: bool, host: &str) -> Self {
        let name = word.split_once("://").map_or(word, |(_scheme, name)| name);
        let (first, rest) = name.split_once('/').unwrap_or((name, ""));

        let is_file = name.starts_with(['/', '.', '~', '$']) || name.contains(":/");
        let is_platform = ["linux", "windows", "darwin"].contains(&first) && follows_option;
        let is_port = follows_option && first.bytes().all(|byte| b"0123456789:".contains(&byte));
        if is_file || is_platform || is_port || name.contains('=') || name.ends_with(':') {
            return Self::None;
        }

        let has_host = !rest.is_empty() && first.contains(['.', ':']);
        match (name.contains(['/', ':']), follows_option) {
            _ if !rest.is_empty() && first.eq_ignore_ascii_case(host) => Self::OfThisRegistry,
            _ if has_host || name.contains("sha256:") => Self::WithHostOrDigest,
            (true, false) => Self::Name,
            (true, true) => Self::NameAfterOption,
            (false, _) => Self::Word,
        }
    }
}
