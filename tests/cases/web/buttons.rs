//! Presses the buttons of a page as a browser does.

use roadstead_tests::Answer;

use super::Visitor;

/// The value of an attribute, given the text of its element.
fn attribute<'a>(element: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = element.split_once(&format!(" {name}=\""))?;
    Some(rest.split_once('"')?.0)
}

fn field(element: &str) -> Option<(&str, &str)> {
    attribute(element, "name").zip(attribute(element, "value"))
}

impl Visitor {
    /// Presses the first button with this text or label.
    #[track_caller]
    pub(super) fn press(&self, page: &Answer, label: &str) -> Answer {
        self.press_with(page, label, &[])
    }

    /// `typed` goes before the fields that the form has.
    #[track_caller]
    pub(super) fn press_with(&self, page: &Answer, label: &str, typed: &[(&str, &str)]) -> Answer {
        let html = page.text().replace("&#38;", "&");
        let forms = html.split("<form").skip(1);
        let mut forms = forms.filter_map(|rest| Some(rest.split_once("</form>")?.0));
        let found = forms.find_map(|form| {
            let mut buttons = form
                .split('<')
                .filter(|element| element.starts_with("button"));
            Some((form, buttons.find(|button| button.contains(label))?))
        });
        let Some((form, button)) = found else {
            panic!("the button {label:?} is missing:\n{html}");
        };

        let inputs = form
            .split('<')
            .filter(|element| element.starts_with("input"));
        let sent = inputs.filter(|input| !input.contains("checkbox") || input.contains(" checked"));
        let fields: Vec<_> = sent.chain([button]).filter_map(field).collect();
        let action = attribute(form, "action").expect("an action");
        self.post(action, &[typed, &fields].concat(), &[])
    }

    /// Opens a page, and presses one button after the other.
    #[track_caller]
    pub(super) fn click_through(&self, path: &str, labels: &[&str]) -> Answer {
        let mut page = self.get(path).expect_status(200);
        for label in labels {
            page = self.press(&page, label);
        }
        page
    }
}
