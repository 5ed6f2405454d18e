//! The newest format of log entries that each member applies. A member stops at an entry of a newer one.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use roadstead_proto::metadata::v1::StatusResponse;

/// By member. A member that is down keeps the format of its last answer, and has none before its first.
#[derive(Default)]
pub(super) struct EntryFormats(Mutex<BTreeMap<u64, u32>>);

impl EntryFormats {
    pub(super) fn update(&self, answers: &[&StatusResponse]) {
        let mut formats = self.0.lock();
        formats.extend(answers.iter().map(|it| (it.id, it.entry_format)));
        let members = answers.iter().flat_map(|it| &it.members);
        let known = members.map(|it| (it.id, formats.get(&it.id).copied().unwrap_or(0)));
        let known: BTreeMap<_, _> = known.collect();
        if !known.is_empty() {
            *formats = known;
        }
    }

    pub(super) fn are_at_least(&self, needed: u32) -> bool {
        let oldest = self.0.lock().values().min().copied();
        oldest.is_some_and(|format| format >= needed)
    }
}

#[cfg(test)]
mod tests {
    use roadstead_machine::ENTRY_FORMAT;
    use roadstead_proto::metadata::v1::Member;

    use super::*;

    #[test]
    fn an_earlier_or_unseen_member_holds_back_new_commands() {
        let formats = EntryFormats::default();
        let are_current_after = |members: u64, answers: &[(u64, u32)]| {
            let member = |id| Member {
                id,
                ..Member::default()
            };
            let answers = answers.iter().map(|&(id, entry_format)| StatusResponse {
                id,
                entry_format,
                members: (1..=members).map(member).collect(),
                ..StatusResponse::default()
            });
            let answers: Vec<_> = answers.collect();
            formats.update(&answers.iter().collect::<Vec<_>>());
            formats.are_at_least(ENTRY_FORMAT)
        };
        assert!(!are_current_after(2, &[]));
        assert!(!are_current_after(2, &[(1, ENTRY_FORMAT)]));
        assert!(!are_current_after(2, &[(2, 0)]));
        assert!(are_current_after(2, &[(2, ENTRY_FORMAT)]));
        assert!(are_current_after(2, &[]));
        assert!(!are_current_after(3, &[(1, ENTRY_FORMAT)]));
        assert!(are_current_after(2, &[(1, ENTRY_FORMAT)]));
        assert!(!are_current_after(2, &[(1, 0)]));
    }
}
