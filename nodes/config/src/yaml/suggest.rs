//! Suggestions: the known name nearest to a mistyped one.

/// Two typing errors. More would suggest names that only look similar.
const MAX_DISTANCE: usize = 2;
/// Longer names are no typing errors, and the comparison costs the product of both lengths.
const MAX_CHARS: usize = 64;
/// Shorter names begin alike by chance.
const MIN_PREFIX_CHARS: usize = 3;

/// The candidate nearest to `given`: equal except for case, at most two edits away, or one the beginning of the
/// other.
pub(crate) fn nearest<'a>(
    given: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let given = given.to_lowercase();
    if given.chars().count() > MAX_CHARS {
        return None;
    }
    candidates
        .into_iter()
        .filter_map(|candidate| Some((score(&given, candidate)?, candidate)))
        .min_by_key(|(score, _)| *score)
        .map(|(_, candidate)| candidate)
}

fn score(given: &str, candidate: &str) -> Option<usize> {
    let candidate = candidate.to_lowercase();
    let shorter = given.chars().count().min(candidate.chars().count());
    let edits = strsim::levenshtein(given, &candidate);
    // With more than half of its letters changed it is another name.
    if edits <= MAX_DISTANCE && edits * 2 <= shorter {
        return Some(edits);
    }
    let one_begins_the_other = given.starts_with(&candidate) || candidate.starts_with(given);
    (one_begins_the_other && shorter >= MIN_PREFIX_CHARS).then_some(MAX_DISTANCE + 1)
}

pub(crate) fn resembles(name: &str, section: &str) -> bool {
    nearest(name, [section]).is_some()
}

/// Unlike [`resembles`], not for longer words such as `authors`.
pub(crate) fn is_mistyped(name: &str, section: &str) -> bool {
    resembles(name, section) && name.len() <= section.len() + 1
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn a_name_with_two_typing_errors_is_suggested() {
        assert_eq!(
            nearest("htpassword", ["htpasswd", "token"]),
            Some("htpasswd")
        );
        assert_eq!(nearest("adrr", ["addr", "host"]), Some("addr"));
        assert_eq!(nearest("preffix", ["prefix", "host"]), Some("prefix"));
    }

    #[test]
    fn a_prefix_is_enough_for_a_suggestion() {
        assert_eq!(
            nearest("drain", ["draintimeout", "addr"]),
            Some("draintimeout")
        );
        assert_eq!(nearest("levels", ["level", "fields"]), Some("level"));
    }

    #[test]
    fn a_difference_in_case_is_the_closest_match() {
        assert_eq!(nearest("Storage", ["storage"]), Some("storage"));
    }

    #[test]
    fn short_names_need_a_closer_match() {
        assert_eq!(nearest("log", ["tag", "gc"]), None);
        assert_eq!(nearest("x", ["gc", "log"]), None);
    }
}
