//! A page of the manual: its Markdown as text, with working links to the other pages.

use askama::Template;

use crate::frame::Frame;
use crate::path::is_page;

#[derive(Debug, Template)]
#[template(path = "manual.html")]
pub(crate) struct ManualView<'a> {
    pub frame: &'a Frame,
    pub text: &'a str,
}

impl ManualView<'_> {
    /// Pieces of text, each with the label and the page of the link that follows it.
    fn pieces(&self) -> impl Iterator<Item = (&str, Option<(&str, &str)>)> {
        self.text.split_inclusive(')').map(|piece| {
            let linked = || {
                let (before, target) = piece.strip_suffix(')')?.rsplit_once("](")?;
                let page = target.split('#').next().filter(|it| is_page(it))?;
                let (text, label) = before.rsplit_once('[')?;
                Some((text, Some((label, page))))
            };
            linked().unwrap_or((piece, None))
        })
    }
}
