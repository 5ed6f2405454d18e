//! Builds the tree from the parser's events, within limits, with aliases and merge keys resolved.

use std::collections::{HashMap, HashSet};

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, StrInput, Tag};

use super::{ConfigNode, MAX_DEPTH, NodeValue, RepeatedKey, YamlDocument, YamlError};
use crate::yaml::ValueOrigin;

/// Large configurations have some ten thousand bytes.
pub const MAX_BYTES: usize = 1 << 20;
/// The number of values, with every copy that an anchor or alias makes: limits the growth by nested aliases.
const MAX_VALUES: usize = 100_000;
/// The number of repeated keys, each of which costs a search.
const MAX_REPEATED: usize = 100;
/// If one of these keys is repeated, the CNCF registry uses only its last value; for other keys it merges the maps.
const REPLACED: [&str; 2] = ["storage", "auth"];
/// Characters with a meaning in YAML at the beginning of a value.
const SIGNS: [char; 7] = ['*', '&', '!', '%', '@', '`', '|'];
/// The key that merges other maps into this one.
const MERGE: &str = "<<";

/// Parses the first document of `text`. `origin` turns a line into the origin for messages.
pub(crate) fn parse(
    text: &str,
    origin: &dyn Fn(usize) -> ValueOrigin,
) -> Result<YamlDocument, YamlError> {
    if text.len() > MAX_BYTES {
        let reason = format!("the text is longer than {MAX_BYTES} bytes");
        return Err(YamlError::new(1, reason));
    }
    let mut parser = Parser::new_from_str(text);
    let mut builder = NodeBuilder::new(origin);
    while let Some(event) = parser.next_event() {
        let (event, span) = event.map_err(|error| broken(text, &error))?;
        if matches!(event, Event::DocumentEnd | Event::StreamEnd) {
            break;
        }
        builder.accept(event, span.start.line())?;
    }
    builder.document.ignored_from = second_document(&mut parser)?;
    Ok(builder.document)
}

/// The parser's error, with a hint at missing quotes if a value on that line begins with a special character.
fn broken(text: &str, error: &ScanError) -> YamlError {
    let line = error.marker().line();
    let written = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let value = written.split_once(": ").map_or("", |(_, value)| value);
    let info = error.info();
    let reason: &str = match value.trim_start().chars().next() {
        Some(first) if SIGNS.contains(&first) => {
            &format!("{info}; a text that begins with {first} needs quotes")
        }
        _ if written.contains('*') && info.contains("anchor") => {
            "a text that begins with * needs quotes, as in [\"*\"]; without them it is an alias of YAML"
        }
        _ => info,
    };
    YamlError::new(line, reason)
}

/// The line at which a second document begins, unless it is empty: files often end with `---`.
fn second_document(events: &mut Parser<'_, StrInput<'_>>) -> Result<Option<usize>, YamlError> {
    for event in events {
        let (event, span) = event?;
        match event {
            Event::DocumentStart(_) => {}
            Event::Scalar(text, style, ..) if is_null(&text, style, None) => return Ok(None),
            Event::StreamEnd => return Ok(None),
            _ => return Ok(Some(span.start.line())),
        }
    }
    Ok(None)
}

/// An open map or list.
struct ParserFrame {
    open: OpenCollection,
    anchor: usize,
    line: usize,
}

enum OpenCollection {
    Seq(Vec<ConfigNode>),
    Map(OpenMap),
}

#[derive(Default)]
struct OpenMap {
    entries: Vec<(String, ConfigNode)>,
    /// The line of each key, to find repetitions.
    seen: HashMap<String, usize>,
    merges: Vec<ConfigNode>,
    /// The key that waits for its value.
    key: Option<(String, usize)>,
}

struct NodeBuilder<'o> {
    origin: &'o dyn Fn(usize) -> ValueOrigin,
    stack: Vec<ParserFrame>,
    /// Complete values by anchor. An open value is not among them, so no value can contain itself.
    anchors: HashMap<usize, ConfigNode>,
    values: usize,
    document: YamlDocument,
}

impl<'o> NodeBuilder<'o> {
    fn new(origin: &'o dyn Fn(usize) -> ValueOrigin) -> Self {
        Self {
            origin,
            stack: Vec::new(),
            anchors: HashMap::new(),
            values: 0,
            document: YamlDocument {
                root: ConfigNode::null(origin(1)),
                ignored_from: None,
                warnings: Vec::new(),
                repeated: Vec::new(),
                anchor_holders: HashSet::new(),
            },
        }
    }

    fn accept(&mut self, event: Event<'_>, line: usize) -> Result<(), YamlError> {
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let kind = scalar(&text, style, tag.as_deref(), line)?;
                let is_empty = text.is_empty() || kind == NodeValue::Null;
                self.warn_of_dropped_word(tag.as_deref(), anchor > 0 && is_empty, line);
                self.finish(kind, anchor, line)
            }
            Event::Alias(anchor) => self.alias(anchor, line),
            Event::SequenceStart(anchor, _) => {
                self.open(OpenCollection::Seq(Vec::new()), anchor, line)
            }
            Event::MappingStart(anchor, _) => {
                self.open(OpenCollection::Map(OpenMap::default()), anchor, line)
            }
            Event::SequenceEnd | Event::MappingEnd => self.close(),
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd => Ok(()),
        }
    }

    fn open(&mut self, open: OpenCollection, anchor: usize, line: usize) -> Result<(), YamlError> {
        if self.stack.len() >= MAX_DEPTH {
            return Err(too_deep(line));
        }
        self.stack.push(ParserFrame { open, anchor, line });
        Ok(())
    }

    fn close(&mut self) -> Result<(), YamlError> {
        let Some(ParserFrame { open, anchor, line }) = self.stack.pop() else {
            return Ok(());
        };
        let kind = match open {
            OpenCollection::Seq(items) => NodeValue::Seq(items),
            OpenCollection::Map(map) => NodeValue::Map(map.merged(line)?),
        };
        self.finish(kind, anchor, line)
    }

    fn alias(&mut self, anchor: usize, line: usize) -> Result<(), YamlError> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(YamlError::new(
                line,
                "this alias is inside the value that it names",
            ));
        };
        let (count, depth) = (node.count(), node.depth());
        let kind = node.kind.clone();
        if self.stack.len() + depth > MAX_DEPTH {
            return Err(too_deep(line));
        }
        self.charge(count, line)?;
        self.finish(kind, 0, line)
    }

    /// Adds a complete value to the open map or list, or makes it the root.
    fn finish(&mut self, kind: NodeValue, anchor: usize, line: usize) -> Result<(), YamlError> {
        self.charge(1, line)?;
        let mut node = ConfigNode {
            kind,
            origin: (self.origin)(line),
        };
        if anchor > 0 {
            self.charge(node.count(), line)?;
            self.anchors.insert(anchor, node.clone());
        }
        let section = self.stack.first().and_then(|frame| frame.open.key());
        let replaces = section.is_some_and(|name| REPLACED.contains(&name));
        if anchor > 0 && self.stack.len() <= 2 {
            let holders = &mut self.document.anchor_holders;
            holders.extend(section.map(str::to_owned));
        }
        match self.stack.last_mut().map(|frame| &mut frame.open) {
            None => self.document.root = node,
            Some(OpenCollection::Seq(items)) => items.push(node),
            Some(OpenCollection::Map(map)) => match map.key.take() {
                None => map.key = Some((key_text(&node, line)?, line)),
                Some((name, _)) if name == MERGE => map.merges.push(node),
                Some((name, key_line)) => {
                    node.origin = (self.origin)(key_line);
                    let first = map.seen.insert(name.clone(), key_line);
                    let entry = first.and_then(|_| map.entries.iter_mut().find(|it| it.0 == name));
                    let Some((first, (_, entry))) = first.zip(entry) else {
                        map.entries.push((name, node));
                        return Ok(());
                    };
                    let earlier = entry.clone();
                    if replaces {
                        *entry = node;
                    } else {
                        entry.overlay(node);
                    }
                    self.charge(earlier.count(), line)?;
                    self.record_repetition(&name, earlier, first, key_line);
                    if self.document.warnings.len() > MAX_REPEATED {
                        return Err(YamlError::new(line, "too many keys are repeated"));
                    }
                }
            },
        }
        Ok(())
    }

    /// Records that the open map has `name` on `line`, and had it on the line `first` with the value `earlier`.
    fn record_repetition(&mut self, name: &str, earlier: ConfigNode, first: usize, line: usize) {
        let steps = self.stack.iter().map(|frame| match &frame.open {
            OpenCollection::Seq(items) => format!("[{}]", items.len()),
            open @ OpenCollection::Map(_) => format!(".{}", open.key().unwrap_or_default()),
        });
        self.document.repeated.push(RepeatedKey {
            key: steps.collect::<String>() + name,
            origin: (self.origin)(line),
            earlier,
        });
        let warning = format!(
            "the key {name} is repeated (first on line {first}); this value takes precedence"
        );
        self.document.warnings.push((line, warning));
    }

    /// Warns that `secret: !abc` and `secret: &abc` are empty.
    fn warn_of_dropped_word(&mut self, tag: Option<&Tag>, is_only_anchor: bool, line: usize) {
        let sign = match tag {
            Some(tag) if !tag.is_yaml_core_schema() => "!",
            None if is_only_anchor => "&",
            _ => return,
        };
        let text = format!(
            "a value begins with {sign}, and YAML drops the word after it; a text needs quotes"
        );
        self.document.warnings.push((line, text));
    }

    fn charge(&mut self, values: usize, line: usize) -> Result<(), YamlError> {
        self.values = self.values.saturating_add(values);
        if self.values > MAX_VALUES {
            return Err(YamlError::new(
                line,
                format!("there are more than {MAX_VALUES} values, those behind aliases counted"),
            ));
        }
        Ok(())
    }
}

impl OpenCollection {
    /// The key that waits for its value.
    fn key(&self) -> Option<&str> {
        match self {
            Self::Map(map) => map.key.as_ref().map(|(name, _)| name.as_str()),
            Self::Seq(_) => None,
        }
    }
}

impl OpenMap {
    /// The map with the entries of its merge keys: its own entries take precedence, then those of earlier merge keys.
    fn merged(mut self, line: usize) -> Result<Vec<(String, ConfigNode)>, YamlError> {
        let sources = self.merges.into_iter().flat_map(|merge| match merge.kind {
            NodeValue::Seq(items) => items,
            NodeValue::Map(_) | NodeValue::Scalar(_) | NodeValue::Null => vec![merge],
        });
        for source in sources {
            let NodeValue::Map(added) = source.kind else {
                return Err(YamlError::new(
                    line,
                    "a merge key takes a map or a list of maps",
                ));
            };
            for (key, value) in added {
                if self.seen.insert(key.clone(), line).is_none() {
                    self.entries.push((key, value));
                }
            }
        }
        Ok(self.entries)
    }
}

fn key_text(node: &ConfigNode, line: usize) -> Result<String, YamlError> {
    match &node.kind {
        NodeValue::Scalar(text) => Ok(text.clone()),
        NodeValue::Null => Ok("null".to_owned()),
        NodeValue::Map(_) | NodeValue::Seq(_) => {
            Err(YamlError::new(line, "a key must be a single value"))
        }
    }
}

fn scalar(
    text: &str,
    style: ScalarStyle,
    tag: Option<&Tag>,
    line: usize,
) -> Result<NodeValue, YamlError> {
    if tag.is_some_and(|tag| tag.is_yaml_core_schema() && tag.suffix == "binary") {
        return Err(YamlError::new(line, "binary values are not supported"));
    }
    if is_null(text, style, tag) {
        return Ok(NodeValue::Null);
    }
    Ok(NodeValue::Scalar(text.to_owned()))
}

/// YAML 1.1's null: without quotes, and not tagged as a string.
fn is_null(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> bool {
    let tagged_as_string = tag.is_some_and(|tag| tag.suffix != "null");
    style == ScalarStyle::Plain
        && !tagged_as_string
        && matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

fn too_deep(line: usize) -> YamlError {
    YamlError::new(line, format!("values are nested deeper than {MAX_DEPTH}"))
}

impl YamlError {
    fn new(line: usize, reason: impl Into<String>) -> Self {
        Self {
            line,
            reason: reason.into(),
        }
    }
}

impl From<ScanError> for YamlError {
    fn from(error: ScanError) -> Self {
        Self::new(error.marker().line(), error.info())
    }
}
