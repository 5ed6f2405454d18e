//! Files that operators write: text, and certificates and keys as PEM or DER.
//!
//! Every setting with such a file reads it here. Since the files contain private keys and passwords, no error and no `Debug`
//! output of this crate contains any of their bytes.

mod contents;
mod fault;
mod other_forms;
mod pair;
mod sections;
mod text;

pub use contents::{Contents, LARGEST, authorities};
pub use fault::{FileError, FileFault};
pub use pair::{Pair, PairError, key_to_pem, to_pem};
pub use sections::certificates;
pub use text::text;
