//! The marks (badges) of an image, such as "signed", in its row and in its view.

use roadstead_images::BlockedContent;
use roadstead_oci::Tag;
use roadstead_repository::Hold;

use crate::attachment::{Attachment, AttachmentKind};
use crate::format;

/// The attachments that get a mark.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Attached {
    pub(crate) signature: bool,
    pub(crate) sbom: bool,
    /// Critical findings, in a row. The view of an image has all counts.
    pub(crate) critical: usize,
}

impl Attached {
    pub(crate) fn of(files: &[Attachment]) -> Self {
        let has = |kind| files.iter().any(|it| it.kind == kind);
        Self {
            signature: has(AttachmentKind::Signature),
            sbom: has(AttachmentKind::Sbom),
            critical: 0,
        }
    }
}

/// The tags of an image that have a mark. An image may have a hundred thousand.
#[derive(Debug, Clone, Default)]
pub(crate) struct SomeTags {
    pub(crate) count: usize,
    first: Option<Tag>,
}

impl SomeTags {
    pub(crate) fn of(tags: &[Tag]) -> Self {
        Self {
            count: tags.len(),
            first: tags.first().cloned(),
        }
    }

    pub(crate) fn add(&mut self, tag: &Tag) {
        self.count += 1;
        self.first.get_or_insert_with(|| tag.clone());
    }
}

/// The tags of an image.
#[derive(Debug, Default)]
pub(crate) struct ImageTags {
    pub(crate) shown: Vec<Tag>,
    /// The number of all.
    pub(crate) all: usize,
    pub(crate) immutable: SomeTags,
    /// Those that retention no longer keeps; none of them for an untagged image.
    pub(crate) due: Option<SomeTags>,
    pub(crate) blocked: Option<BlockedContent>,
}

#[derive(Debug)]
pub(super) struct Mark {
    pub(super) class: &'static str,
    pub(super) text: String,
    pub(super) title: &'static str,
}

impl ImageTags {
    pub(super) fn unnamed(&self) -> usize {
        self.all.saturating_sub(self.shown.len())
    }

    pub(super) fn marks(&self, attached: Attached) -> Vec<Mark> {
        let mut marks = Vec::new();
        let mut add = |class, text: String, title| marks.push(Mark { class, text, title });
        if self.blocked.is_some() {
            let title = "The registry refuses to serve it. Its page has the reason.";
            add("critical", "blocked".to_owned(), title);
        }
        if attached.critical > 0 {
            let title = "Findings in the newest vulnerability report of a scanner.";
            add("critical", format!("{} critical", attached.critical), title);
        }
        if attached.signature {
            let title = "A signature is attached. Roadstead does not verify it.";
            add("signed", "signed".to_owned(), title);
        }
        if attached.sbom {
            let title = "A list of the software in it is attached.";
            add("sbom", "SBOM".to_owned(), title);
        }
        if self.immutable.count > 0 {
            let title = "No push can point the tag to another image.";
            add("immutable", self.about(&self.immutable, "immutable"), title);
        }
        if let Some(due) = &self.due {
            let title = "The rules of retention no longer keep it.";
            add("due", self.about(due, "due for removal"), title);
        }
        marks
    }

    /// `immutable`, or `v1 immutable` if that does not hold for all tags.
    fn about(&self, some: &SomeTags, what: &str) -> String {
        match (some.count, &some.first) {
            (count, _) if count >= self.all || count == 0 => what.to_owned(),
            (1, Some(one)) if one.as_str().len() <= 20 => format!("{one} {what}"),
            _ => format!("some tags {what}"),
        }
    }
}

/// Why an untagged image should stay.
pub(super) fn hold(state: Option<Hold>) -> Option<String> {
    match state? {
        Hold::Dated(date) if date.is_in_use() => Some("in use: pulled by digest".to_owned()),
        Hold::Dated(date) => Some(format!(
            "its tag can be restored for {}",
            format::duration(date.left())
        )),
        Hold::Attached => Some("attached to an image in another repository".to_owned()),
        Hold::Damage => Some("kept: damaged content may need it".to_owned()),
        Hold::Released => Some("goes with the next garbage collection".to_owned()),
        _ => None,
    }
}
