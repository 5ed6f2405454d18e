//! The displayed fields of an image's configuration (OCI image specification, "Image Configuration").

use std::collections::BTreeMap;
use std::time::SystemTime;

use roadstead_util::parse_time;
use serde::Deserialize;
use serde_json::Value;

use crate::text::{NAME, shown};

/// Bytes of a name or value that a page shows. Signatures and build records are longer, and not meant to be read there.
const SHOWN: usize = 4096;

/// Bytes of a value that are shown before a visitor asks for all.
const FOLDED: usize = 300;

/// A named value: a label, an annotation, a part of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageProperty {
    pub name: String,
    pub value: String,
}

/// A parsed configuration.
#[derive(Debug, Clone, Default)]
pub(crate) struct ImageConfig {
    /// `linux/amd64`; empty if it names none.
    pub platform: String,
    pub created: Option<SystemTime>,
    pub settings: Vec<ImageProperty>,
    pub labels: Vec<ImageProperty>,
    /// What the configuration of a chart or a model says about it.
    pub(crate) facts: Vec<ImageProperty>,
    pub(crate) history: Vec<BuildStep>,
    pub(crate) is_library_chart: bool,
}

/// An entry of the history.
#[derive(Debug, Clone)]
pub(crate) struct BuildStep {
    pub(crate) command: String,
    pub(crate) has_layer: bool,
}

#[derive(Deserialize)]
struct ConfigDocument {
    created: Option<String>,
    author: Option<String>,
    config: Option<RunConfig>,
    history: Option<Vec<HistoryEntry>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RunConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    exposed_ports: Option<BTreeMap<String, Value>>,
    volumes: Option<BTreeMap<String, Value>>,
    stop_signal: Option<String>,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HistoryEntry {
    created_by: String,
    comment: String,
    empty_layer: bool,
}

impl ImageProperty {
    pub(crate) fn new(name: &str, value: &str) -> Self {
        Self {
            name: shown(name, NAME),
            value: shown(value, SHOWN),
        }
    }

    pub(crate) fn all(values: BTreeMap<String, String>) -> Vec<Self> {
        let values = values.into_iter();
        values
            .map(|(name, value)| Self::new(&name, &value))
            .collect()
    }

    /// The beginning of a value that is too long to be shown at once.
    pub(crate) fn beginning(&self) -> Option<String> {
        let mut lines = self.value.lines();
        let is_long = self.value.len() > FOLDED || lines.clone().count() > 5;
        is_long.then(|| shown(lines.next().unwrap_or_default(), FOLDED / 2))
    }

    /// The value, if it is a web address: any other scheme could run a script, or start a program.
    pub(crate) fn link(&self) -> Option<&str> {
        let value = self.value.as_str();
        let is_web = ["https://", "http://"]
            .iter()
            .any(|scheme| value.len() > scheme.len() && value.starts_with(scheme));
        let is_whole = value.chars().all(|c| c.is_ascii_graphic());
        (is_web && is_whole).then_some(value)
    }
}

impl ImageConfig {
    /// `None` for a document that is no configuration of an image.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let document: ConfigDocument = serde_json::from_slice(bytes).ok()?;
        // Not a flattened field, which would keep all unknown ones in memory.
        let platform: DeclaredPlatform = serde_json::from_slice(bytes).ok()?;
        let mut runtime = document.config.unwrap_or_default();
        let labels = runtime.labels.take().unwrap_or_default();
        let mut settings = runtime.settings();
        let author = document.author.filter(|author| !author.is_empty());
        settings.extend(author.map(|author| ImageProperty::new("Author", &author)));
        let history = document.history.unwrap_or_default();
        Some(Self {
            platform: platform.name(),
            created: document.created.as_deref().and_then(creation_time),
            settings,
            labels: ImageProperty::all(labels),
            facts: Vec::new(),
            history: history.into_iter().map(BuildStep::from).collect(),
            is_library_chart: false,
        })
    }
}

/// The platform in a configuration, or in an entry of an index.
#[derive(Deserialize)]
pub(crate) struct DeclaredPlatform {
    #[serde(default)]
    pub(crate) os: String,
    #[serde(default)]
    architecture: String,
    variant: Option<String>,
    #[serde(rename = "os.version")]
    os_version: Option<String>,
}

impl DeclaredPlatform {
    /// `linux/arm/v7`; `windows/amd64 10.0.20348.2700`, since an image of Windows runs only on its own release.
    pub(crate) fn name(self) -> String {
        let mut parts = vec![self.os, self.architecture, self.variant.unwrap_or_default()];
        parts.retain(|part| !part.is_empty());
        let version = self.os_version.unwrap_or_default();
        shown(format!("{} {version}", parts.join("/")).trim(), NAME / 2)
    }
}

/// Reproducible builds set the beginning of 1970, which says nothing.
pub(crate) fn creation_time(text: &str) -> Option<SystemTime> {
    parse_time(text).filter(|time| *time > SystemTime::UNIX_EPOCH)
}

impl RunConfig {
    fn settings(self) -> Vec<ImageProperty> {
        let keys = |map: Option<BTreeMap<String, Value>>| {
            let keys: Vec<String> = map.unwrap_or_default().into_keys().collect();
            keys.join(", ")
        };
        let words = |words: Option<Vec<String>>| shell_words(&words.unwrap_or_default());
        let mut all = vec![
            ("Entrypoint", words(self.entrypoint)),
            ("Command", words(self.cmd)),
            ("Working directory", self.working_dir.unwrap_or_default()),
            ("User", self.user.unwrap_or_default()),
            ("Ports", keys(self.exposed_ports)),
            ("Volumes", keys(self.volumes)),
            ("Stop signal", self.stop_signal.unwrap_or_default()),
        ];
        let variables = self.env.unwrap_or_default().into_iter();
        all.extend(variables.map(|variable| ("Variable", variable)));
        let given = all.into_iter().filter(|(_, value)| !value.is_empty());
        given
            .map(|(name, value)| ImageProperty::new(name, &value))
            .collect()
    }
}

/// A command as in a shell: words with spaces or quotes are quoted.
fn shell_words(words: &[String]) -> String {
    let plain = |word: &str| {
        !word.is_empty() && !word.contains(|c: char| c.is_whitespace() || "'\"\\$`".contains(c))
    };
    let quoted = words.iter().map(|word| {
        if plain(word) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    });
    quoted.collect::<Vec<_>>().join(" ")
}

impl From<HistoryEntry> for BuildStep {
    /// Removes what docker's builders add around each line of a Dockerfile.
    fn from(entry: HistoryEntry) -> Self {
        let text = if entry.created_by.is_empty() {
            &entry.comment
        } else {
            &entry.created_by
        };
        let text = text.trim().trim_end_matches("# buildkit").trim();
        let command = match text.strip_prefix("/bin/sh -c ") {
            Some(line) => match line.trim_start().strip_prefix("#(nop)") {
                Some(instruction) => instruction.trim().to_owned(),
                None => format!("RUN {}", line.trim()),
            },
            None => text.replacen("RUN /bin/sh -c ", "RUN ", 1),
        };
        Self {
            command: shown(&command, SHOWN),
            has_layer: !entry.empty_layer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_web_addresses_are_links() {
        let link = |value: &str| ImageProperty::new("x", value).link().is_some();
        for live in ["https://example.com/a?b=c#d", "http://example.com"] {
            assert!(link(live), "{live}");
        }
        for text in [
            "javascript:alert(1)",
            "https://",
            "see https://example.com",
            "https://example.com and more",
            "data:text/html,x",
            "//example.com",
            "https://example.com/\u{202e}x",
            "HTTPS://example.com\n",
        ] {
            assert!(!link(text), "{text}");
        }
    }

    #[test]
    fn a_configuration_is_read_as_a_dockerfile() {
        let config = ImageConfig::parse(
            br#"{"os":"linux","architecture":"amd64","created":"1970-01-01T00:00:00Z",
            "config":{"Entrypoint":["/run","a b"],"Env":["A=1","B=2"],"ExposedPorts":{"80/tcp":{}},"Labels":null},
            "history":[{"created_by":"/bin/sh -c #(nop)  CMD [\"sh\"]","empty_layer":true},
                       {"created_by":"RUN /bin/sh -c apt update # buildkit"},
                       {"created_by":"/bin/sh -c make"},{"comment":"imported"}]}"#,
        );
        let config = config.unwrap();
        assert_eq!(
            (config.platform.as_str(), config.created),
            ("linux/amd64", None)
        );
        let settings = config.settings.iter();
        let settings: Vec<(&str, &str)> = settings
            .map(|setting| (setting.name.as_str(), setting.value.as_str()))
            .collect();
        assert_eq!(
            settings,
            [
                ("Entrypoint", "/run 'a b'"),
                ("Ports", "80/tcp"),
                ("Variable", "A=1"),
                ("Variable", "B=2")
            ]
        );
        let steps = config.history.iter();
        let steps: Vec<(&str, bool)> = steps
            .map(|step| (step.command.as_str(), step.has_layer))
            .collect();
        assert_eq!(
            steps,
            [
                ("CMD [\"sh\"]", false),
                ("RUN apt update", true),
                ("RUN make", true),
                ("imported", true)
            ]
        );
        assert!(ImageConfig::parse(b"[]").is_none());
    }
}
