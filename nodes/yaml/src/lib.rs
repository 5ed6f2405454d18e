//! Reads YAML as a tree of texts, and parses single values. It knows no setting: `roadstead-config` has those, and its
//! `DESIGN.md` has the reasons for both crates.

pub mod address;
pub mod node;
pub mod pasted;
pub mod scalar;
pub mod suggest;
pub mod url;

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
