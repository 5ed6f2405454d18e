//! Walks the parser, so that each new command is as complete as the others.

mod documents;

use clap::error::ErrorKind;

use super::options::{CONFIG, JSON, has};
use super::sections::EXAMPLES;
use super::*;

/// Commands without an option, each with the reason.
const WITHOUT_CONFIG: &[(&str, &str)] = &[
    ("htpasswd", "has the options of Apache's tool"),
    ("probe", "needs only a URL"),
    ("completions", "describes the program"),
    ("manual", "describes the program"),
];
const WITHOUT_JSON: &[(&str, &str)] = &[
    ("serve", "is a server: `log.formatter` makes its log JSON"),
    ("registry", "is a server"),
    ("metadata", "is a server"),
    ("gateway", "is a server"),
    ("htpasswd", "has the options of Apache's tool"),
    ("completions", "prints a script"),
    ("manual", "prints nothing"),
];

const SECTIONS: &str = "nodes/roadstead/src/command_line/sections.txt";

fn parse(line: &str) -> Result<ArgMatches, clap::Error> {
    parser().try_get_matches_from(line.split(' ').map(|word| word.trim_matches('\'')))
}

#[test]
fn each_command_has_config_and_json_or_a_reason() {
    for command in all_commands().iter().skip(1) {
        let name = full_name(command).trim_start_matches("roadstead ");
        for (option, exceptions) in [(CONFIG, WITHOUT_CONFIG), (JSON, WITHOUT_JSON)] {
            let is_exception = exceptions.iter().any(|(listed, _reason)| *listed == name);
            assert_ne!(
                has(command, option),
                is_exception,
                "{name}: declare options::{option}(), or list the command here with the reason"
            );
        }
    }
}

#[test]
fn each_command_has_help_examples_and_the_fields_of_its_json() {
    let (commands, all) = (all_commands(), sections::all());
    for command in &commands {
        let name = full_name(command);
        assert!(command.get_about().is_some(), "{name} has no help");
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{name} {argument}: no help");
        }
        let needs_fields = has(command, JSON) && !command.has_subcommands();
        let titles = [Some(EXAMPLES), needs_fields.then_some("JSON fields")];
        for title in titles.into_iter().flatten() {
            let section = sections::find(&all, name, title);
            assert!(section.is_some(), "{name}: add {title:?} to {SECTIONS}");
        }
    }
    for section in &all {
        let is_known = commands.iter().any(|it| full_name(it) == section.command);
        assert!(is_known && !section.rows.is_empty(), "{section:?}");
    }
}

#[test]
fn the_first_screen_of_the_help_lists_each_command_once() {
    let mut program = parser();
    program.build();
    let mut expected: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
    expected.sort_unstable();

    for request in ["roadstead -h", "roadstead --help", "roadstead help"] {
        let help = parse(request).unwrap_err().to_string();
        let (screen, _) = help.split_once("\n\nOptions:").unwrap();
        assert!(screen.lines().count() <= 24, "{screen}");

        let mut listed = Vec::new();
        for line in screen.lines().skip(1) {
            assert!(line.len() <= 80, "too wide: {line}");
            if line.starts_with(' ') {
                listed.extend(line.split_whitespace().next());
            } else if let Some((_heading, names)) = line.split_once(": ") {
                listed.extend(names.split(", "));
            }
        }
        listed.sort_unstable();
        assert_eq!(listed, expected, "{request}");
    }
}

#[test]
fn a_port_option_gets_the_setting_as_its_tip() {
    let error = parse("roadstead serve --port 8000").unwrap_err();
    let text = hints::add(error).to_string();
    assert!(text.contains("REGISTRY_HTTP_ADDR=:8000"), "{text}");
    assert!(!text.contains("-- --port"), "{text}");
}

#[test]
fn words_for_listing_and_deleting_images_get_a_tip() {
    for (line, tip) in [
        ("roadstead ls", "'roadstead usage'"),
        ("roadstead rm", "'skopeo delete'"),
        ("roadstead token ls", "'list'"),
    ] {
        let text = hints::add(parse(line).unwrap_err()).to_string();
        assert!(text.contains(tip), "{text}");
    }
}

#[test]
fn the_table_of_commands_has_those_that_also_have_nested_commands() {
    assert!(markdown::page().contains("| [`history`](#roadstead-history) |"));
}

#[test]
fn the_parser_accepts_each_example() {
    let all = sections::all();
    let examples = all.iter().filter(|it| it.title == EXAMPLES);
    for (line, _meaning) in examples.flat_map(|it| &it.rows) {
        let Some(at) = line.find("roadstead") else {
            continue;
        };
        let command = line.split_at(at).1.split(['|', '>', ')']).next().unwrap();
        if let Err(error) = parse(command.trim_end()) {
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}: {error}");
        }
    }
}

#[test]
fn the_configuration_is_named_at_any_position() {
    let file = |line: &str| {
        let options = CommonOptions::of(&parse(line).unwrap());
        options::one_file(&options.files).map_err(|error| error.to_string())
    };
    for line in [
        "roadstead --config a.yml",
        "roadstead serve a.yml",
        "roadstead serve --config=a.yml a.yml",
        "roadstead --config a.yml token list",
        "roadstead token --config a.yml list",
        "roadstead token list a.yml",
        "roadstead token --config a.yml revoke ci --config a.yml",
        "roadstead replication wait app:v1 a.yml",
    ] {
        assert_eq!(file(line), Ok(Some("a.yml".into())), "{line}");
    }
    for line in [
        "roadstead serve --config a.yml b.yml",
        "roadstead serve --config a.yml --config b.yml",
        "roadstead --config a.yml usage b.yml",
        "roadstead cluster --config a.yml status --config b.yml",
    ] {
        assert!(
            file(line).unwrap_err().contains("a.yml and b.yml"),
            "{line}"
        );
    }
    assert_eq!(file("roadstead token list"), Ok(None));
    for line in ["roadstead token --json list", "roadstead token list --json"] {
        assert!(CommonOptions::of(&parse(line).unwrap()).is_json, "{line}");
    }
}

#[test]
fn a_mistyped_word_gets_a_suggestion() {
    for (line, suggestion) in [
        ("roadstead verfy", "'verify'"),
        ("roadstead token craete", "'create'"),
        ("roadstead garbage-collect --dryrun", "'--dry-run'"),
        ("roadstead mirror list --confg a.yml", "'--config'"),
        ("roadstead completions bsh", "'bash'"),
    ] {
        let error = parse(line).unwrap_err();
        assert!(error.to_string().contains(suggestion), "{line}: {error}");
        assert_eq!(error.exit_code(), i32::from(NO_RESULT));
    }
}

#[test]
fn htpasswd_has_help_and_takes_any_password() {
    let error = parse("roadstead htpasswd --help").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::DisplayHelp);
    for password in ["-h", "--help", "--config"] {
        let matches = parse(&format!("roadstead htpasswd -nb ann {password}")).unwrap();
        let words = matches.subcommand().unwrap().1.get_raw("arguments");
        assert_eq!(words.unwrap().collect::<Vec<_>>(), ["-nb", "ann", password]);
    }
}

#[test]
fn each_manual_page_has_all_options_and_sections() {
    let all = sections::all();
    for command in all_commands() {
        let page = manual::page(&command, &all).unwrap().replace("\\-", "-");
        let options = command.get_arguments().filter_map(clap::Arg::get_long);
        let mut wanted: Vec<String> = options.map(|it| format!("\\fB--{it}\\fR")).collect();
        wanted.extend(["SYNOPSIS", "EXIT STATUS", "EXAMPLES"].map(str::to_owned));
        if has(&command, CONFIG) {
            wanted.extend([".SH ENVIRONMENT", ".SH FILES"].map(str::to_owned));
        }
        for text in wanted {
            assert!(page.contains(&text), "{text} is missing in:\n{page}");
        }
    }
}

#[test]
fn the_page_of_commands_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/commands.md");
    let is_current = std::fs::read_to_string(path).is_ok_and(|it| it == markdown::page());
    let command = markdown::REGENERATE;
    assert!(
        is_current,
        "docs/commands.md is out of date; run: {command}"
    );
}
