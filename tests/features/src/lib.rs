//! Has no code. Its manifest switches on the features that tests add to the program's libraries.
//!
//! It is a default member of the workspace, so `cargo run` and `cargo build` compile each library as the tests need it, and those
//! compile none again. `cargo install` and the released builds name the package `roadstead`, and so get none of these features.
