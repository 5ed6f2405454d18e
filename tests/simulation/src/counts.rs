//! Counts the requests to the bucket and the members, and what a history has tried.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Count {
    pub(crate) times: u64,
    /// The bodies of requests and answers.
    pub(crate) bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Counts(BTreeMap<String, Count>);

thread_local! {
    static COUNTS: RefCell<Counts> = RefCell::default();
}

pub(crate) fn count(name: &str) {
    add(name, 1, 0);
}

pub(crate) fn count_request(name: &str, bytes: usize) {
    add(name, 1, bytes);
}

pub(crate) fn count_answer(name: &str, bytes: usize) {
    add(name, 0, bytes);
}

fn add(name: &str, times: u64, bytes: usize) {
    let bytes = bytes as u64;
    COUNTS.with_borrow_mut(|counts| counts.add(name.to_owned(), Count { times, bytes }));
}

impl Counts {
    /// The counts since the last call.
    pub(crate) fn take() -> Self {
        COUNTS.take()
    }

    /// The sum of the counts whose names begin with this text.
    pub(crate) fn sum(&self, beginning: &str) -> Count {
        let counts = self
            .0
            .iter()
            .filter(|(name, _)| name.starts_with(beginning));
        counts.fold(Count::default(), |sum, (_, count)| Count {
            times: sum.times + count.times,
            bytes: sum.bytes + count.bytes,
        })
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (name, count) in other.0 {
            self.add(name, count);
        }
    }

    fn add(&mut self, name: String, count: Count) {
        let sum = self.0.entry(name).or_default();
        sum.times += count.times;
        sum.bytes += count.bytes;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:>10}  {:>12}  WHAT", "TIMES", "BYTES")?;
        for (name, count) in &self.0 {
            let bytes = if count.bytes == 0 {
                String::new()
            } else {
                count.bytes.to_string()
            };
            writeln!(f, "{:>10}  {bytes:>12}  {name}", count.times)?;
        }
        Ok(())
    }
}
