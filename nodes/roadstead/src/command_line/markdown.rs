//! `docs/commands.md`, from the parser.

use clap::{Arg, Command};

use super::options::{self, CONFIG, FILE, JSON, SERVER, SERVER_CA};
use super::sections::{self, EXAMPLES, PROGRAM, Section};
use super::{all_commands, full_name, usage_line};

pub(super) const REGENERATE: &str = "cargo run -- manual --markdown docs";

pub(super) fn page() -> String {
    let (commands, all) = (all_commands(), sections::all());
    let mut blocks = vec![
        format!("<!-- Generated from the help texts by `{REGENERATE}`. -->"),
        "# Commands".to_owned(),
        "`roadstead COMMAND --help` and the manual pages (`man roadstead-token-create`) have the same texts.".to_owned(),
        overview(&commands),
    ];
    for command in &commands {
        blocks.extend(chapter(command, &all));
    }
    let page = blocks.join("\n\n") + "\n";
    page.split_inclusive([' ', '\n']).map(linked).collect()
}

/// A word, as a link if it names a page of the documents.
fn linked(word: &str) -> String {
    let page = word.strip_prefix("docs/");
    match page.and_then(|it| it.split_once(".md")) {
        Some((name, rest)) => format!("[{name}.md]({name}.md){rest}"),
        None => word.to_owned(),
    }
}

fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        let cells = cells.map(|cell| cell.replace('|', "\\|").replace("\n\n", " "));
        format!("| {} |", cells.join(" | "))
    };
    let mut lines = vec![line(head.map(str::to_owned)), "|---".repeat(N) + "|"];
    lines.extend(rows.map(line));
    lines.join("\n")
}

fn overview(commands: &[Command]) -> String {
    let rows = commands
        .iter()
        .filter(|command| full_name(command) != PROGRAM && !command.is_subcommand_required_set());
    let rows = rows.map(|command| {
        let name = full_name(command);
        let short = name.trim_start_matches(PROGRAM).trim_start();
        let has = |id| options::has(command, id).then_some("yes");
        let about = command.get_about().map(ToString::to_string);
        [
            format!("[`{short}`](#{})", name.replace(' ', "-")),
            about.unwrap_or_default(),
            has(CONFIG).unwrap_or("no").to_owned(),
            has(JSON).unwrap_or("no").to_owned(),
            has(SERVER).unwrap_or("no").to_owned(),
        ]
    });
    table(
        ["command", "purpose", "`--config`", "`--json`", "`--server`"],
        rows,
    )
}

fn chapter(command: &Command, all: &[Section]) -> Vec<String> {
    let name = full_name(command);
    let level = "#".repeat(name.split(' ').count().max(2));
    let about = command.get_long_about().or_else(|| command.get_about());
    let mut blocks = vec![
        format!("{level} {name}"),
        format!("```text\n{}\n```", usage_line(command)),
        about.map_or_default(ToString::to_string),
    ];
    let is_own = |it: &&Arg| {
        name == PROGRAM
            || ![CONFIG, JSON, FILE, SERVER, SERVER_CA, "help"].contains(&it.get_id().as_str())
    };
    let mut arguments: Vec<&Arg> = command.get_arguments().filter(is_own).collect();
    arguments.sort_by_key(|it| !it.is_positional());
    if !arguments.is_empty() {
        let rows = arguments.into_iter().map(argument_row);
        blocks.push(table(["argument", "meaning"], rows));
    }
    let sections = sections::of(all, name).into_iter();
    blocks.extend(sections.filter(|it| it.command == name).map(section));
    blocks
}

fn argument_row(argument: &Arg) -> [String; 2] {
    let short = argument.get_short().map(|it| format!("`-{it}`, "));
    let help = argument.get_help().map(ToString::to_string);
    let mut meaning = vec![help.unwrap_or_default()];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<_> = values
            .iter()
            .map(|it| format!("`{}`", it.get_name()))
            .collect();
        meaning.extend((!values.is_empty()).then(|| format!("One of {}", values.join(", "))));
        let defaults = argument.get_default_values().iter();
        meaning.extend(defaults.map(|it| format!("Default: `{}`", it.display())));
    }
    let term = format!("{}`{argument}`", short.unwrap_or_default());
    [term, meaning.join(". ")]
}

fn section(section: &Section) -> String {
    let rows = section.rows.iter();
    if section.title != EXAMPLES {
        let rows = rows.map(|(term, meaning)| [format!("`{term}`"), (*meaning).to_owned()]);
        return table([section.title, "meaning"], rows);
    }
    let lines = rows.map(|(line, meaning)| match *meaning {
        "" => format!("{line}\n"),
        _ => format!("# {meaning}\n{line}\n"),
    });
    format!("```sh\n{}```", lines.collect::<String>())
}
