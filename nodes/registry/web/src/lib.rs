//! The web UI: handlers, paths, data, templates, style and script.
//!
//! `handlers` parse a request with `path`, read the data of a view with `browse`, and send what [`render`]
//! returns. Templates escape all values, so names, tags, labels and annotations stay text.

mod about;
mod asset;
mod attachment;
mod browse;
mod commands;
mod config;
mod format;
mod frame;
mod handlers;
mod manifest;
mod manual;
mod path;
mod receipts;
pub mod remote;
mod report;
mod search_query;
mod statement;
mod text;
mod version;
mod views;

pub use handlers::Web;
pub use handlers::command::{Caller, CommandRunner, Right};

/// The Content-Security-Policy of all pages: only this registry's own style, script and icon, and no frames.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
     form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The HTML of a view.
fn render(view: &impl askama::Template) -> String {
    // Writing to a string cannot fail, and no template calls a function that can.
    view.render().unwrap_or_default()
}
