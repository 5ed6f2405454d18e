//! A page of the manual, rendered from its Markdown.

use askama::Template;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};

use crate::frame::Frame;
use crate::manual::FoundPage;
use crate::path::is_manual_file;

#[derive(Debug, Template)]
#[template(path = "manual.html")]
pub(crate) struct ManualView<'a> {
    pub frame: &'a Frame,
    pub text: &'a str,
    pub search: String,
    /// The result of the search, which takes the place of the text.
    pub found: Option<Vec<FoundPage>>,
}

impl ManualView<'_> {
    /// Markup in the text is dropped. A link becomes its text unless it leads to the manual or to a web site.
    fn html(&self) -> String {
        let (mut events, mut heading, mut is_linked) = (Vec::new(), 0, false);
        for event in Parser::new_ext(self.text, Options::ENABLE_TABLES) {
            match &event {
                Event::Html(_) | Event::InlineHtml(_) => continue,
                Event::Start(Tag::Link { dest_url, .. }) => {
                    let file = dest_url.split('#').next().unwrap_or_default();
                    is_linked =
                        file.is_empty() || is_manual_file(file) || file.starts_with("https://");
                }
                Event::Start(Tag::Heading { .. }) => heading = events.len(),
                Event::End(TagEnd::Heading(_)) => add_anchor(&mut events[heading..]),
                _ => {}
            }
            if is_linked
                || !matches!(
                    event,
                    Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link)
                )
            {
                events.push(event);
            }
        }
        let mut page = String::new();
        html::push_html(&mut page, events.into_iter());
        page
    }
}

/// Gives a heading the anchor that it has on the manual's site.
fn add_anchor(heading: &mut [Event<'_>]) {
    let words = heading.iter().filter_map(|event| match event {
        Event::Text(text) | Event::Code(text) => Some(text.to_lowercase().replace(' ', "-")),
        _ => None,
    });
    let mut anchor: String = words.collect();
    anchor.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
    if let [Event::Start(Tag::Heading { id, .. }), ..] = heading {
        *id = Some(anchor.into());
    }
}
