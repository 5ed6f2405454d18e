//! Each `roadstead` command line in the code blocks of the README and the manual is accepted by the parser.

use std::fs;
use std::path::Path;

use crate::command_line::parser;

/// All lines of blocks marked `sh`, and in other blocks those after a prompt. Continued lines are joined, and `$DIGEST`
/// has a value.
fn shell_lines(markdown: &str) -> Vec<String> {
    let digest = format!("sha256:{}", "0".repeat(64));
    let joined = markdown.replace("\\\n", "").replace("$DIGEST", &digest);
    let (mut lines, mut language) = (Vec::new(), None);
    for line in joined.lines().map(str::trim) {
        match (line.strip_prefix("```"), language) {
            (Some(name), None) => language = Some(name),
            (Some(_), Some(_)) => language = None,
            (None, Some("sh")) => lines.push(line.to_owned()),
            (None, Some(_)) => lines.extend(line.strip_prefix("$ ").map(str::to_owned)),
            (None, None) => {}
        }
    }
    lines
}

/// The words of each `roadstead` command in a line, or in its `$(...)`.
fn commands(line: &str) -> Vec<Vec<String>> {
    let substituted = line
        .split_once("$(")
        .and_then(|(_, rest)| rest.rsplit_once(')'))
        .map(|(inner, _)| inner)
        .filter(|inner| inner.starts_with("roadstead "));
    // A line with an open quote continues a text.
    let words = shlex::split(substituted.unwrap_or(line)).unwrap_or_default();
    let ends_command =
        |word: &String| word.starts_with(['|', '&', ';', '<', '>']) || word.starts_with("2>");
    let commands = words.split(ends_command).map(|mut words| {
        loop {
            words = match words {
                [sudo, user, _, rest @ ..] if sudo == "sudo" && user == "-u" => rest,
                [prefix, rest @ ..] if prefix == "sudo" || prefix.contains('=') => rest,
                _ => break words.to_vec(),
            };
        }
    });
    commands
        .filter(|words| words.first().is_some_and(|name| name == "roadstead"))
        .collect()
}

/// The parser's messages, and the number of commands.
fn refusals(markdown: &str) -> (Vec<String>, usize) {
    let lines = shell_lines(markdown);
    let commands: Vec<_> = lines.iter().flat_map(|line| commands(line)).collect();
    let refusals = commands.iter().filter_map(|words| {
        let error = parser().try_get_matches_from(words).err()?;
        // `--help` and `--version` are errors for standard output.
        error
            .use_stderr()
            .then(|| format!("{}: {error}", words.join(" ")))
    });
    (refusals.collect(), commands.len())
}

#[test]
fn the_parser_accepts_the_documented_command_lines() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let pages = fs::read_dir(root.join("docs")).unwrap();
    let pages = pages.map(|entry| entry.unwrap().path());
    let pages = pages.filter(|page| page.extension().is_some_and(|it| it == "md"));
    let (mut refused, mut total) = (Vec::new(), 0);
    for page in pages.chain([root.join("README.md")]) {
        let (messages, count) = refusals(&fs::read_to_string(&page).unwrap());
        refused.extend(
            messages
                .iter()
                .map(|it| format!("{}: {it}", page.display())),
        );
        total += count;
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    assert!(total > 40, "only {total} command lines were found");
}

#[test]
fn wrong_command_lines_are_found_in_pipes_substitutions_and_after_prompts() {
    let (messages, count) = refusals(
        "roadstead is prose\n\
         ```sh\n\
         roadstead --version   # a comment\n\
         A=b sudo -u c roadstead check \\\n  'a file' > out && docker run roadstead --x\n\
         echo | roadstead serve --unknown &\n\
         TOKEN=\"$(roadstead token create)\"\n\
         ```\n\
         ```\n$ roadstead unknown\nroadstead prints this\n```\n",
    );
    assert_eq!((messages.len(), count), (3, 5), "{messages:#?}");
}
