//! Checks each log entry, and derives the expected state from it.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use roadstead_machine::{Command, LogEntry, Machine, Outcome};

use super::{BEGINNING, COMPARED_EVERY, GIVEN_UP_AFTER, Truth, hash, key};
use crate::types::{EntryOutcomes, Incarnation, LogPayload, Member, RaftEntry, encode};

impl Truth {
    pub(super) fn applied(&mut self, entry: &RaftEntry, answer: &EntryOutcomes, machine: &Machine) {
        let index = entry.log_id.index;
        let told = hash(&encode(&(entry, answer)).unwrap_or_default());
        let is_first = !self.entries.contains_key(&index);
        if *self.entries.entry(index).or_insert(told) != told {
            self.violated(format_args!("entry {index} differs between members"));
        }
        if index.is_multiple_of(COMPARED_EVERY) {
            self.compare(index, machine);
        }
        if !is_first {
            return;
        }
        if index > 0 && !self.entries.contains_key(&(index - 1)) {
            self.violated(format_args!(
                "entry {index} was applied before its predecessor"
            ));
        }
        self.nodes.clone_from(machine.nodes());
        let secret = machine.secret().unwrap_or_default();
        if *secret != *self.secret.0 {
            self.secret = (secret.to_vec(), self.now());
        }
        match &entry.payload {
            EntryPayload::Normal(LogPayload::Commands(commands)) => {
                if self.imports {
                    self.violated(format_args!("entry {index} came before the import"));
                }
                for (command, outcome) in commands.iter().zip(&answer.0) {
                    self.committed(&command.entry, outcome.as_ref());
                }
            }
            EntryPayload::Membership(membership) => self.regrouped(membership),
            EntryPayload::Normal(LogPayload::Import(_)) => {
                let is_first = std::mem::take(&mut self.imports);
                if is_first != (*answer == EntryOutcomes::default()) {
                    self.violated(format_args!(
                        "an import at entry {index} came to {answer:?}"
                    ));
                }
            }
            EntryPayload::Blank => {}
        }
    }

    /// A member's new disk must not be replaced with an earlier one.
    fn regrouped(&mut self, membership: &openraft::Membership<u64, Member>) {
        let now = self.now();
        let nodes = membership.nodes();
        let disks: BTreeMap<u64, Incarnation> = nodes
            .map(|(id, member)| (*id, member.incarnation))
            .collect();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let votes = membership.get_joint_config();
        self.event(format_args!("the group: {votes:?} of {:?}", disks.keys()));
        let mut wrong = None;
        for (id, disk) in &disks {
            let known = self.disks.get(id).map_or_default(Vec::as_slice);
            let age = |disk| known.iter().position(|known| known == disk);
            if age(disk) < self.group.disks.get(id).and_then(age) {
                wrong = Some(format!(
                    "member {id} is taken in with a disk that it has lost"
                ));
            }
        }
        if let Some(wrong) = wrong {
            self.violated(format_args!("{wrong}"));
        }
        let group = &mut self.group;
        let ever = self.disks.keys().filter(|id| !disks.contains_key(id));
        group.left.extend(ever.map(|id| (*id, now)));
        group.voted.extend(voters.iter().map(|id| (*id, now)));
        group.is_joint = membership.get_joint_config().len() > 1;
        (group.disks, group.voters) = (disks, voters);
    }

    fn committed(&mut self, entry: &LogEntry, outcome: Option<&Outcome>) {
        let LogEntry { at, command } = entry;
        self.event(format_args!("committed {command:?} = {outcome:?}"));
        let Some(outcome) = outcome else {
            return;
        };
        let key = key(command);
        if let Some(proposed) = self.proposed.get(&key)
            && self.clocks_are_right
            && *at > BEGINNING.plus(*proposed + GIVEN_UP_AFTER)
        {
            self.violated(format_args!(
                "{command:?} took effect after it was given up"
            ));
        }
        self.outcomes.entry(key).or_default().push(outcome.clone());

        self.follow(command, outcome);
    }

    /// Checks that sessions keep their bytes in order, and that renounced staging keys stay unused.
    fn follow(&mut self, command: &Command, outcome: &Outcome) {
        let mut wrong = None;
        match (command, outcome) {
            (
                Command::Append {
                    origin,
                    from,
                    segment,
                    ..
                },
                Outcome::Appended { offset },
            ) => {
                let record = self.sessions.entry(origin.session).or_default();
                let at = record.offset_of(segment);
                let fits = match at {
                    Some(at) => at == *from,
                    None => !record.is_sealed && !record.is_over && record.offset() == *from,
                };
                if at.is_none() {
                    record.segments.push(segment.clone());
                }
                if !fits || *offset != from + segment.length {
                    wrong = Some(format!("{segment:?} cannot be at {from}"));
                } else if self.renounced.contains(&segment.staging_key) {
                    wrong = Some(format!("{segment:?} was given up, and was taken"));
                }
            }
            (
                Command::Seal { origin, tail, .. },
                Outcome::Sealed {
                    segments,
                    again: false,
                },
            ) => {
                let record = self.sessions.entry(origin.session).or_default();
                let taken_before = record.is_sealed;
                record.is_sealed = true;
                if !taken_before {
                    record.segments.extend(tail.clone());
                }
                if record.segments != *segments {
                    wrong = Some("sealed and appended segments differ".to_owned());
                }
            }
            (
                Command::Cancel { origin } | Command::CancelOnce { origin, .. },
                Outcome::Discarded { .. },
            ) => self.sessions.entry(origin.session).or_default().is_over = true,
            (Command::Finish { session }, Outcome::Discarded { .. }) => {
                self.sessions.entry(*session).or_default().is_over = true;
            }
            (Command::Renounce { .. }, Outcome::Unheld { staging_keys }) => {
                self.renounced.extend(staging_keys.iter().cloned());
            }
            _ => {}
        }
        if let Some(wrong) = wrong {
            self.violated(format_args!("{wrong}"));
        }
    }
}
