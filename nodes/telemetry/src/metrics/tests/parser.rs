//! A parser of the text format, which fails the test if a rule of the format is violated.

use std::collections::BTreeMap;

/// Samples by name and labels, and families by name. Violations of the format fail the test.
pub(super) struct Exposition {
    pub(super) samples: BTreeMap<(String, BTreeMap<String, String>), f64>,
    pub(super) families: BTreeMap<String, String>,
    pub(super) helps: BTreeMap<String, String>,
}

impl Exposition {
    pub(super) fn read(text: &str) -> Self {
        assert!(text.ends_with('\n'), "the last line ends");
        let mut samples = BTreeMap::new();
        let mut families = BTreeMap::new();
        let mut helps = BTreeMap::new();
        let mut described = None;
        let mut family = (String::new(), String::new());
        for line in text.lines() {
            if let Some(help) = line.strip_prefix("# HELP ") {
                let (name, text) = help.split_once(' ').expect("a help text");
                helps.insert(name.to_owned(), text.to_owned());
                described = Some(name.to_owned());
            } else if let Some(kind) = line.strip_prefix("# TYPE ") {
                let (name, kind) = kind.split_once(' ').expect("a type");
                assert_eq!(
                    described.take().as_deref(),
                    Some(name),
                    "help comes before the type"
                );
                let again = families.insert(name.to_owned(), kind.to_owned());
                assert_eq!(again, None, "{name} is described once");
                family = (name.to_owned(), kind.to_owned());
            } else {
                let (name, labels, value) = sample(line).unwrap_or_else(|| panic!("{line}"));
                let suffixes: &[&str] = match family.1.as_str() {
                    "histogram" => &["_bucket", "_sum", "_count"],
                    _ => &[""],
                };
                assert!(
                    suffixes
                        .iter()
                        .any(|suffix| name == format!("{}{suffix}", family.0)),
                    "{line} is not of {family:?}"
                );
                assert!(
                    samples.insert((name, labels), value).is_none(),
                    "{line} comes twice"
                );
            }
        }
        Self {
            samples,
            families,
            helps,
        }
    }

    pub(super) fn value(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let labels = labels
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()));
        self.samples
            .get(&(name.to_owned(), labels.collect()))
            .copied()
    }
}

/// `name{label="value",…} number`.
pub(super) fn sample(line: &str) -> Option<(String, BTreeMap<String, String>, f64)> {
    let mut labels = BTreeMap::new();
    let name = line.split(['{', ' ']).next()?;
    let mut rest = line.strip_prefix(name)?;
    if let Some(listed) = rest.strip_prefix('{') {
        rest = listed;
        loop {
            let (label, quoted) = rest.split_once("=\"")?;
            let mut value = String::new();
            let mut characters = quoted.chars();
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => value.push(match characters.next()? {
                        'n' => '\n',
                        escaped @ ('\\' | '"') => escaped,
                        _ => return None,
                    }),
                    other => value.push(other),
                }
            }
            if labels.insert(label.to_owned(), value).is_some() {
                return None;
            }
            rest = characters.as_str();
            match rest.strip_prefix(',') {
                Some(after) => rest = after,
                None => break,
            }
        }
        rest = rest.strip_prefix('}')?;
    }
    let value = rest
        .strip_prefix(' ')?
        .replace("+Inf", "inf")
        .parse()
        .ok()?;
    Some((name.to_owned(), labels, value))
}
