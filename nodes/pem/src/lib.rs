//! Files that operators write: text in common encodings, certificates and keys in common formats.
//!
//! Every setting with such a file reads it here. Since the files contain private keys and passwords, no error and no `Debug`
//! output of this crate contains any of their bytes.

mod contents;
mod der;
mod fault;
mod pair;
mod pem;
mod text;

pub use contents::{Contents, LARGEST, authorities, certificates};
pub use fault::{FileError, FileFault};
pub use pair::{Pair, PairError, key_to_pem, to_pem};
pub use text::text;
