//! Finds keys that are unknown, misplaced, repeated or empty, and decides whether each is a mistake, a suspect setting or a warning.
//!
//! `tree` compares the keys with the table. `keys` looks at the sections that remove content, `access` at the access rules, and
//! `protections` finds a login or TLS that is not in force. `placeholders` finds secrets that anyone can guess.

mod access;
mod keys;
pub(crate) mod placeholders;
pub(crate) mod protections;
mod tree;

pub(crate) use access::settle_guards;
pub(crate) use keys::{empty_keys, ignored_sections, repeated_key, unknown_variable};
pub(crate) use tree::{check, expand_single_words};
