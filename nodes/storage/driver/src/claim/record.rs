//! The claim as a file: one line per field, readable for operators.

use super::{ClaimError, LIMIT};
use crate::layout::own;
use crate::{Driver, StoreError};

/// The first line: kind and version of the file.
const TITLE: &str = "roadstead server 1";
/// Absent if the owner renews the file, as in a directory.
const ANSWERS: &str = "answers roadstead/questions";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClaimRecord {
    pub(super) owner: String,
    pub(super) instance: String,
    pub(super) host: String,
    pub(super) beat: u64,
    /// The owner answers liveness probes instead of renewing the file.
    pub(super) answers: bool,
}

impl ClaimRecord {
    fn text(&self) -> String {
        let Self {
            owner,
            instance,
            host,
            beat,
            answers,
        } = self;
        let answers = if *answers {
            format!("{ANSWERS}\n")
        } else {
            String::new()
        };
        format!("{TITLE}\nowner {owner}\ninstance {instance}\nhost {host}\nbeat {beat}\n{answers}")
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        if lines.next() != Some(TITLE) {
            return None;
        }
        let mut line = |key: &str| lines.next()?.strip_prefix(key)?.strip_prefix(' ');
        Some(Self {
            owner: line("owner")?.to_owned(),
            instance: line("instance")?.to_owned(),
            host: line("host")?.to_owned(),
            beat: line("beat")?.parse().ok()?,
            answers: lines.next() == Some(ANSWERS),
        })
    }
}

pub(super) async fn read(store: &dyn Driver) -> Result<Option<ClaimRecord>, ClaimError> {
    let path = own::SERVER;
    let content = match store.get(&path, LIMIT).await {
        Err(StoreError::NotFound(_)) => return Ok(None),
        Err(StoreError::TooLarge { .. }) => return Err(ClaimError::Unreadable { path }),
        content => content?,
    };
    let record = str::from_utf8(&content).ok().and_then(ClaimRecord::parse);
    record.map(Some).ok_or(ClaimError::Unreadable { path })
}

pub(super) async fn write(store: &dyn Driver, record: &ClaimRecord) -> Result<(), StoreError> {
    store.put_one(&own::SERVER, record.text().into()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_that_of_the_first_version() {
        let text = "roadstead server 1\nowner a\ninstance b\nhost c d\nbeat 7\n";
        let record = ClaimRecord {
            owner: "a".to_owned(),
            instance: "b".to_owned(),
            host: "c d".to_owned(),
            beat: 7,
            answers: false,
        };
        assert_eq!(record.text(), text);
        assert_eq!(ClaimRecord::parse(text).as_ref(), Some(&record));
        let record = ClaimRecord {
            answers: true,
            ..record
        };
        let text = format!("{text}answers roadstead/questions\n");
        assert_eq!(record.text(), text);
        assert_eq!(ClaimRecord::parse(&text), Some(record));
        for invalid in ["", "roadstead server 2\n", "roadstead server 1\nowner a\n"] {
            assert_eq!(ClaimRecord::parse(invalid), None);
        }
    }
}
