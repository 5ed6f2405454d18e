//! The cases that need nothing but the program and the repository: no root, and no other program than those of every Linux.

mod api;
mod crate_dependencies;
mod documents;
mod failure_table;
mod module_circles;
mod ownership;
