//! Pages without content of the registry: the login, and errors.

use askama::Template;

use crate::frame::Frame;

#[derive(Debug, Template)]
#[template(path = "login.html")]
pub(crate) struct LoginView<'a> {
    pub frame: &'a Frame,
    /// Why the last attempt failed.
    pub problem: Option<String>,
    pub user: String,
    /// The path to which the browser goes afterwards, below the page's own.
    pub then: String,
    /// The name of the OIDC provider, if there is one.
    pub provider: Option<&'a str>,
    /// The visitor has sent a form without a session.
    pub follows_form: bool,
}

impl LoginView<'_> {
    fn query(&self) -> String {
        super::query(&[("then", &self.then)])
    }
}

#[derive(Debug, Template)]
#[template(path = "message.html")]
pub(crate) struct MessageView<'a> {
    pub frame: &'a Frame,
    pub title: &'a str,
    pub text: &'a str,
}

/// Stands above the result of a form that was sent before.
#[derive(Debug, Template)]
#[template(
    source = "<p class=\"note\" role=\"status\">This form was already sent {{ age }}, and is carried out only once. This is its result from that time.</p>",
    ext = "html"
)]
pub(crate) struct RepetitionNote {
    pub age: String,
}
