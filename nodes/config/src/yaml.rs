//! Reads YAML as a tree of texts, and parses single values. It knows no setting.

pub(crate) mod address;
pub(crate) mod node;
pub(crate) mod pasted;
pub(crate) mod scalar;
pub(crate) mod suggest;
pub(crate) mod url;

/// Where a value was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueOrigin {
    /// Roadstead's default configuration.
    BuiltIn,
    /// A line of the file, counted from 1.
    Line(usize),
    /// An environment variable.
    Variable(String),
}
