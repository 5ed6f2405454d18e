//! Parses an htpasswd file.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;
use std::time::SystemTime;

use super::accounts::parse_removal_note;
use super::lines::{fields, lines};
use super::password::{COSTS, Hash, NoHash};

/// Errors that are reported at most: a file of another kind has one in every line.
const NAMED: usize = 10;

/// The users of one version of the file.
#[derive(Debug, Default)]
pub(crate) struct UserFile {
    pub(super) users: HashMap<String, Hash>,
    /// The bcrypt cost of each user's hash, in no particular order.
    costs: Vec<u32>,
    /// Users with a line, but no supported hash.
    pub(super) without_hash: HashSet<String>,
    /// When `roadstead htpasswd -D` removed a user, by the digest of the name. It records that in a comment.
    pub(super) removed: HashMap<String, SystemTime>,
    /// Computed once, since a node announces it every second.
    pub(super) fingerprint: OnceLock<String>,
}

/// The first ten invalid lines of a file, each with cause and remedy. Never contains passwords or hashes.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("; "))]
pub(crate) struct FileMistakes(Vec<String>);

impl UserFile {
    pub(crate) fn parse(content: &[u8]) -> Result<Self, FileMistakes> {
        let unreadable = |fault| FileMistakes(vec![format!("the file {fault}")]);
        let text = roadstead_pem::text(content).map_err(unreadable)?;
        let lines = lines(&text).map_err(unreadable)?;

        let (mut file, mut mistakes) = (Self::default(), Vec::new());
        let mut is_damaged = false;
        for (line, text) in (1_usize..).zip(lines) {
            match entry(text) {
                Entry::Blank => {
                    if let Some((user, at)) = parse_removal_note(text) {
                        file.removed.insert(user.to_owned(), at);
                    }
                }
                // The last line of a user counts, as in the CNCF registry.
                Entry::User(user, hash) => {
                    // While `roadstead htpasswd` writes the file, it has each line twice.
                    let earlier = file.users.get(user);
                    if earlier.is_some_and(|it| it.as_str() != hash.as_str()) {
                        tracing::warn!(line, user = %shown(user), "htpasswd: the user has several lines; this one counts");
                    }
                    file.users.insert(user.to_owned(), hash);
                }
                Entry::WithoutHash(user, reason) => {
                    file.users.remove(user);
                    file.without_hash.insert(user.to_owned());
                    mistakes.push(format!("line {line}: {reason}"));
                }
                Entry::Damaged(reason) => {
                    is_damaged = true;
                    mistakes.push(format!("line {line}: {reason}"));
                }
            }
        }
        let more = mistakes.len().saturating_sub(NAMED);
        mistakes.truncate(NAMED);
        mistakes.extend((more > 0).then(|| format!("and {more} more")));
        let mistakes = FileMistakes(mistakes);
        if mistakes.0.is_empty() {
            if file.users.is_empty() {
                tracing::warn!(
                    "htpasswd: the file has no users, so every login fails; add one with: htpasswd -B FILE USER"
                );
            }
        } else if is_damaged || file.users.is_empty() {
            return Err(mistakes);
        } else {
            // The others can log in, as with the CNCF registry.
            tracing::warn!(%mistakes, "htpasswd: some users cannot log in");
        }
        file.costs = file.users.values().map(Hash::cost).collect();
        Ok(file)
    }

    pub(crate) fn get(&self, user: &str) -> Option<&Hash> {
        self.users.get(user)
    }

    /// A hash to verify for an unknown user, so that response times do not reveal user names. Its cost is that of some user:
    /// always the same for one `pick`, and over all of them distributed like those of the users.
    pub(crate) fn dummy(&self, pick: usize) -> Hash {
        let at = pick.checked_rem(self.costs.len()).unwrap_or(0);
        let cost = self.costs.get(at).copied();
        Hash::dummy(cost.unwrap_or(super::password::APACHE_COST))
    }
}

/// The meaning of a line.
enum Entry<'a> {
    /// A comment, or nothing.
    Blank,
    User(&'a str, Hash),
    /// A user whose password cannot be verified, and the reason.
    WithoutHash(&'a str, String),
    /// No user. The CNCF registry refuses such a file, too.
    Damaged(&'static str),
}

fn entry(line: &str) -> Entry<'_> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Entry::Blank;
    }
    let Some((user, hash)) = fields(line) else {
        return Entry::Damaged("there is no colon: lines are USER:HASH");
    };
    if user.is_empty() {
        return Entry::Damaged("there is no user before the colon");
    }
    match Hash::parse(hash) {
        Ok(hash) => Entry::User(user, hash),
        Err(reason) => Entry::WithoutHash(user, explain(user, reason)),
    }
}

fn explain(user: &str, reason: NoHash) -> String {
    let user = shown(user);
    let remedy = format!("make the line anew with: htpasswd -nB {user}");
    match reason {
        NoHash::Other(kind) => format!(
            "the password of {user} is hashed with {kind}, and only bcrypt is accepted; {remedy}"
        ),
        NoHash::DoubledSigns => {
            format!(
                "the hash of {user} has two dollar signs for each, as compose files need them; write each once"
            )
        }
        NoHash::Malformed => {
            format!("the bcrypt hash of {user} is malformed, perhaps cut off; {remedy}")
        }
        NoHash::Cost(cost) => format!(
            "the bcrypt hash of {user} has cost {cost}, and {} to {} are accepted; {remedy}",
            COSTS.start(),
            COSTS.end()
        ),
    }
}

/// Longer sequences without a separator are not names that people or programs choose.
const LONGEST_WORD: usize = 20;

/// A user name for the log. A piece of a hash or a password may be in its place: text that looks like one is not shown.
pub(crate) fn shown(user: &str) -> String {
    let is_separator = |c: char| matches!(c, '.' | '_' | '-' | '@' | '+' | ' ');
    let is_word =
        |word: &str| word.len() <= LONGEST_WORD && word.chars().all(char::is_alphanumeric);
    if user.len() > 64 || !user.split(is_separator).all(is_word) {
        "USER".to_owned()
    } else if user.contains(' ') {
        format!("{user:?}")
    } else {
        user.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HASH: &str = "$2y$05$P82Zkl3AzqP8Rx.AhAh4uuGqZvnXZNtoxI69SKqXqZm91hiUFbeIa";

    #[test]
    fn comments_blank_lines_and_all_line_ends_are_accepted() {
        let text = format!(
            "\u{feff}# users\r\n\r\nann:{HASH}\r\n  bob:{HASH} \n\n#eve:{HASH}\nzoë:{HASH}"
        );
        let file = UserFile::parse(text.as_bytes()).unwrap();
        assert!(["ann", "bob", "zoë"].iter().all(|u| file.get(u).is_some()));
        assert!(
            ["eve", "#eve", "Ann", ""]
                .iter()
                .all(|u| file.get(u).is_none())
        );
        assert!(UserFile::parse(b"").unwrap().costs.is_empty());
    }

    #[test]
    fn the_last_line_of_a_user_counts() {
        let other = HASH.replace("$05$", "$06$");
        let file = UserFile::parse(format!("a:{HASH}\na:{other}\n").as_bytes()).unwrap();
        assert_eq!(file.get("a").unwrap().cost(), 6);
    }

    #[test]
    fn errors_contain_line_and_user_but_no_hash() {
        let text = format!(
            "ann:{HASH}\nbob:$apr1$SALTSALT$HIDDEN\nHIDDEN\n:HIDDEN\na b:HIDDEN\ncut:{}\n",
            HASH.get(..40).unwrap()
        );
        let error = UserFile::parse(text.as_bytes()).unwrap_err().to_string();
        let expected = "line 2: the password of bob is hashed with Apache's MD5, and only bcrypt is accepted; \
            make the line anew with: htpasswd -nB bob; \
            line 3: there is no colon: lines are USER:HASH; \
            line 4: there is no user before the colon; \
            line 5: the password of \"a b\" is hashed with crypt or not at all, and only bcrypt is accepted; \
            make the line anew with: htpasswd -nB \"a b\"; \
            line 6: the bcrypt hash of cut is malformed, perhaps cut off; make the line anew with: htpasswd -nB cut";
        assert_eq!(error, expected);
    }

    /// As with the CNCF registry, which only fails their logins.
    #[test]
    fn users_without_a_usable_hash_do_not_affect_others() {
        let cut = HASH.get(..40).unwrap();
        let text = format!("ann:{HASH}\nbob:$apr1$x$y\neve:{HASH}\neve:{cut}\nzoë:secret\n");
        let file = UserFile::parse(text.as_bytes()).unwrap();
        assert!(file.get("ann").is_some());
        assert!(["bob", "eve", "zoë"].iter().all(|u| file.get(u).is_none()));
        let without = text.replace("ann:", "#ann:");
        assert!(UserFile::parse(without.as_bytes()).is_err());
        let damaged = format!("{text}{cut}\n");
        assert!(UserFile::parse(damaged.as_bytes()).is_err());
    }

    #[test]
    fn doubled_dollar_signs_are_recognized() {
        let text = format!("ann:{}", HASH.replace('$', "$$"));
        let error = UserFile::parse(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("as compose files need them"), "{error}");
    }

    #[test]
    fn ten_errors_are_reported() {
        let error = UserFile::parse("x\n".repeat(12).as_bytes()).unwrap_err();
        assert_eq!(error.to_string().matches("line ").count(), NAMED);
        assert!(error.to_string().ends_with("; and 2 more"));
    }

    #[test]
    fn files_from_powershell_are_accepted() {
        let text = format!("\u{feff}ann:{HASH}\r\n");
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(UserFile::parse(&utf16).unwrap().get("ann").is_some());
        let error = UserFile::parse(b"zo\xeb:x").unwrap_err().to_string();
        assert_eq!(
            error,
            "the file is not UTF-8 text (line 1); save it as UTF-8, or convert it with `iconv -f WINDOWS-1252 -t UTF-8 FILE`"
        );
    }

    #[test]
    fn a_comment_after_the_hash_is_ignored() {
        let text = format!("ann:{HASH}:Ann Smith\nbob:{HASH}:\n");
        let file = UserFile::parse(text.as_bytes()).unwrap();
        assert!(file.get("ann").is_some() && file.get("bob").is_some());
    }

    #[test]
    fn a_piece_of_a_hash_is_not_shown_as_a_name() {
        let tail = HASH.get(20..).unwrap();
        let error = UserFile::parse(format!("{tail} bob:x").as_bytes());
        let error = error.unwrap_err().to_string();
        assert!(error.contains("line 1") && !error.contains(tail), "{error}");
    }

    #[test]
    fn unknown_users_take_as_long_as_known_ones() {
        let dear = HASH.replace("$05$", "$06$");
        let file = UserFile::parse(format!("a:{HASH}\nb:{dear}\n").as_bytes()).unwrap();
        let mut costs: Vec<u32> = (0..2).map(|pick| file.dummy(pick).cost()).collect();
        costs.sort_unstable();
        assert_eq!(costs, [5, 6]);
        assert_eq!(file.dummy(7).cost(), file.dummy(7).cost());
        assert_eq!(UserFile::default().dummy(3).cost(), 5);
    }

    proptest! {
        #[test]
        fn no_file_panics(content in any::<Vec<u8>>(), text in "[a:$#2y05\n ]{0,200}") {
            drop(UserFile::parse(&content));
            drop(UserFile::parse(text.as_bytes()));
        }
    }
}
