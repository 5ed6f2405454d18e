//! The answer to "why is this image still here, and when will it go?", as all reports give it.

use std::fmt;

use roadstead_machine::Timestamp;
use roadstead_util::day_in_words;

use crate::dates::ImageEvent;
use crate::view::Hold;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageState {
    pub hold: Hold,
    /// Its last push, loss of a tag or deletion, if the journal has one.
    pub since: Option<Timestamp>,
    /// Only its bytes are left: clients get 404.
    pub is_deleted: bool,
    /// After its date, it needs neither a rule nor `--delete-untagged` to go.
    pub is_released: bool,
    pub cleanup: UntaggedCleanup,
}

/// The setting, if any, that removes a repository's untagged images after their date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UntaggedCleanup {
    None,
    /// A rule has `removeuntagged`.
    Retention,
    /// `gc.untagged`
    Collection,
}

impl fmt::Display for ImageState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const COLLECTED: &str = "goes with the next garbage collection";

        let afterwards = match self.cleanup {
            UntaggedCleanup::None => "stays, since no setting removes untagged images",
            UntaggedCleanup::Retention => "stays until a run of retention removes it",
            UntaggedCleanup::Collection => COLLECTED,
        };

        let mut hold = self.hold;
        if let Hold::Dated(date) = &mut hold
            && date.reason.event == ImageEvent::Deleted
            && !self.is_deleted
        {
            date.reason.event = ImageEvent::ImageDeleted;
        }

        let future = match hold {
            Hold::Tagged => return f.write_str("kept, because a tag leads to it"),
            Hold::Dated(date) if self.is_released => date.to_string(),
            Hold::Dated(date) => format!("{date}, and then {afterwards}"),
            Hold::Attached => "attached to an image in another repository".to_owned(),
            Hold::Damage => "kept: damaged content may need it".to_owned(),
            Hold::Mirrored => "kept until the mirror evicts it".to_owned(),
            // The report could not read the other repositories in time.
            Hold::Unused if self.is_released => {
                format!("{COLLECTED}, unless another repository needs it")
            }
            Hold::Unused | Hold::Young => afterwards.to_owned(),
            Hold::Released if self.is_deleted => {
                format!("{COLLECTED}, unless another repository has it")
            }
            Hold::Released | Hold::BelowTop => COLLECTED.to_owned(),
        };
        match (self.is_deleted, self.since.map(day_in_words)) {
            (true, Some(day)) => write!(f, "deleted on {day}; {future}"),
            (true, None) => write!(f, "deleted; {future}"),
            (false, Some(day)) => write!(f, "untagged since {day}; {future}"),
            (false, None) => write!(f, "untagged; {future}"),
        }
    }
}
