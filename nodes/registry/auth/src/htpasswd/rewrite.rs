//! Replaces the content of an htpasswd file without replacing the file, since a container that mounts the file alone would keep
//! the old one.
//!
//! A write in place is not atomic: a reader, or the disk after a crash, may have any part of it. So no step changes the bytes of a
//! line that counts. The new lines are appended, then the old ones make way for a second copy, and the appended one is cut off:
//!
//! ```text
//! old ──▶ old, new ──▶ comments, new ──▶ new, new ──▶ new
//! ```
//!
//! Lines are written and erased as comments, and begin or cease to count by their first character. The last line of a user counts,
//! so at any moment each user has the old or the new password.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// `old` is the present content of the file. After an error or a crash the file still works, and may have further comments and
/// repeated lines.
pub(super) fn in_place(file: &File, old: &[u8], new: &[u8]) -> io::Result<()> {
    for content in steps(old, new) {
        file.write_all_at(&content, 0)?;
        file.sync_data()?;
    }

    file.set_len(new.len() as u64)?;
    file.sync_data()
}

/// The content of the file after each write. All have the same length, and the last begins with `new`.
fn steps(old: &[u8], new: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    // One more, since the old content may lack its last line end.
    let room = old.len().max(new.len()) + 1;
    let joined = move |front: &[u8], back: &[u8]| {
        let mut content = front.to_vec();
        content.resize(room, b'\n');
        content.extend_from_slice(back);
        content
    };

    [
        joined(old, &erased(new)),
        joined(old, &commented(new)),
        joined(old, new),
        joined(&commented(old), new),
        joined(&erased(old), new),
        joined(&erased(new), new),
        joined(&commented(new), new),
        joined(new, new),
    ]
    .into_iter()
}

/// Only the line ends stay. Any mixture of two such texts consists of comments.
fn erased(text: &[u8]) -> Vec<u8> {
    let erase = |byte: &u8| if *byte == b'\n' { b'\n' } else { b'#' };
    text.iter().map(erase).collect()
}

/// Each line has `#` in place of its first character.
fn commented(text: &[u8]) -> Vec<u8> {
    let is_continuation = |byte: &&mut u8| **byte & 0b1100_0000 == 0b1000_0000;

    let mut text = text.to_vec();
    for line in text.split_mut(|byte| *byte == b'\n') {
        if let Some((first, rest)) = line.split_first_mut() {
            *first = b'#';
            for byte in rest.iter_mut().take_while(is_continuation) {
                *byte = b'#';
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::file::UserFile;
    use super::*;

    const HASH: &str = "$2y$05$P82Zkl3AzqP8Rx.AhAh4uuGqZvnXZNtoxI69SKqXqZm91hiUFbeIa";

    /// `<1>` to `<4>` stand for different hashes.
    fn file(text: &str) -> Vec<u8> {
        let with_hash = |text: String, number: u8| {
            let hash = HASH.replace("P82", &format!("P8{number}"));
            text.replace(&format!("<{number}>"), &hash)
        };
        (1..=4).fold(text.to_owned(), with_hash).into_bytes()
    }

    #[track_caller]
    fn assert_old_or_new(content: &[u8], old: &[u8], new: &[u8]) {
        let shown = String::from_utf8_lossy(content);
        let [found, old, new] = [content, old, new].map(|it| UserFile::parse(it).expect(&shown));
        let hash = |file: &UserFile, user: &str| file.get(user).map(|it| it.as_str().to_owned());

        for user in found.users.keys().chain(old.users.keys()) {
            let allowed = [hash(&old, user), hash(&new, user)];
            assert!(allowed.contains(&hash(&found, user)), "{user}:\n{shown}");
        }
    }

    #[test]
    fn each_part_of_each_write_leaves_every_user_the_old_or_the_new_password() {
        let old = file("ann:<1>\n#eve:<4>\nbob:<2>\r\n\ncy:<3>");
        for new in [
            "#eve:<4>\nbob:<2>\ncy:<3>\n",
            "ann:<1>\n#eve:<4>\nbob:<4>\ncy:<3>\n",
            "ann:<1>\n#eve:<4>\nbob:<2>\n\ncy:<3>\ndora:<4>\n",
            "dora:<4>\n",
            "",
        ] {
            let new = file(new);
            let mut before = old.clone();
            for after in steps(&old, &new) {
                for at in 0..=after.len() {
                    let rest = before.get(at..).unwrap_or_default();
                    assert_old_or_new(&[&after[..at], rest].concat(), &old, &new);

                    // A disk may also store the end of a write first.
                    if let Some(beginning) = before.get(..at) {
                        assert_old_or_new(&[beginning, &after[at..]].concat(), &old, &new);
                    }
                }
                before = after;
            }
            assert!(before.starts_with(&new));
        }
    }

    #[test]
    fn a_commented_line_is_still_text() {
        assert_eq!(commented("éva:x\n\nbob:y".as_bytes()), b"##va:x\n\n#ob:y");
    }
}
