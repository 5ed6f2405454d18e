//! Divides an htpasswd file into lines, and a line into user and hash.

use roadstead_pem::FileFault;

/// Characters of a bcrypt hash.
const HASH: usize = 60;

const JOINED: &str = r"a line has several users, or quotes around it; give each user a line without quotes. `sed 's/\\n/\n/g; s/\r/\n/g' FILE` does so for users that are joined by the two characters \n or by carriage returns";

/// The lines, without the byte-order marks that `cat` leaves at the start of each file. Joined lines are refused: their later
/// users would pass for a comment, and a change of the first would delete them.
pub(super) fn lines(text: &str) -> Result<Vec<&str>, FileFault> {
    let unmarked = text.lines().map(|line| line.trim_start_matches('\u{feff}'));
    let lines: Vec<&str> = unmarked.collect();
    if is_quoted(text.trim()) || lines.iter().any(|line| is_joined(line.trim())) {
        return Err(FileFault::OtherForm(JOINED));
    }
    Ok(lines)
}

/// User and hash of a line. Text after the hash is a comment: the CNCF registry ignores it, and nginx if it begins with a
/// colon.
pub(super) fn fields(line: &str) -> Option<(&str, &str)> {
    let (user, rest) = line.split_once(':')?;
    let rest = rest.trim_start();
    let is_end = |next: char| next == ':' || next.is_whitespace();
    let hash = rest.split(is_end).next().unwrap_or_default();
    let bcrypt = hash.get(..HASH).filter(|_| hash.starts_with("$2"));
    Some((user.trim_end(), bcrypt.unwrap_or(hash)))
}

/// Whether a shell, JSON or a variable has joined or quoted lines. A comment may have users that were taken out.
fn is_joined(line: &str) -> bool {
    let words = line.split("\\n").flat_map(|part| {
        let words = part.split_whitespace();
        words.take_while(|word| !word.starts_with('#'))
    });
    let users = words.flat_map(|word| word.matches(":$2")).count();

    line.contains('\r') || is_quoted(line) || (users > 1 && !line.starts_with('#'))
}

fn is_quoted(text: &str) -> bool {
    let encloses = |quote: char| text.starts_with(quote) && text.ends_with(quote);
    encloses('"') || encloses('\'')
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "$2y$05$P82Zkl3AzqP8Rx.AhAh4uuGqZvnXZNtoxI69SKqXqZm91hiUFbeIa";

    fn users(text: &str) -> Vec<&str> {
        let fields = lines(text).unwrap().into_iter().filter_map(fields);
        fields
            .map(|(user, hash)| {
                assert_eq!(hash, HASH, "{text}");
                user
            })
            .collect()
    }

    #[test]
    fn joined_lines_are_refused() {
        let file = format!("ann:{HASH}\nbob:{HASH}\neve:{HASH}\n");
        let separators = ["", "\\n", "\\r\\n", " ", "  ", "\t", "\r"];
        let joined = separators.map(|separator| file.replace('\n', separator));
        for text in joined.into_iter().chain([
            format!("\"ann:{HASH}\"\n"),
            format!("\"ann:{HASH}\nbob:{HASH}\"\n"),
            format!("ann:{HASH}:Ann Smith\\nbob:{HASH}"),
            format!("ann:{HASH} # since 2021\\nbob:{HASH}"),
            format!("# people\rann:{HASH}\r"),
        ]) {
            let refused = lines(&text).unwrap_err().to_string();
            assert!(refused.contains("give each user a line"), "{text}");
        }
    }

    #[test]
    fn marked_files_can_be_joined() {
        let text = format!("ann:{HASH}\r\n\u{feff}bob:{HASH}\r\n");
        assert_eq!(users(&text), ["ann", "bob"]);
    }

    #[test]
    fn text_after_a_hash_is_a_comment() {
        for after in [
            "",
            ":Ann Smith",
            ":",
            " Ann Smith",
            " # since 2021: from Kent",
            " # was ann:$2y$05$other",
            "\\n",
            ".",
        ] {
            assert_eq!(users(&format!("ann:{HASH}{after}")), ["ann"], "{after}");
        }
        assert_eq!(users(&format!("ann : {HASH}")), ["ann"]);
        assert_eq!(fields("ann:$apr1$a$b:Ann"), Some(("ann", "$apr1$a$b")));
        assert_eq!(fields("ann"), None);
    }

    #[test]
    fn backslashes_in_names_and_comments_separate_nothing() {
        assert_eq!(users(&format!("CORP\\nick:{HASH}")), ["CORP\\nick"]);
        let commented = format!("#ann:{HASH}\\nbob:{HASH}\\neve:{HASH}");
        assert_eq!(lines(&commented).unwrap(), [commented.as_str()]);
        assert_eq!(lines("  # people\n\n").unwrap(), ["  # people", ""]);
    }
}
