//! Tips for words that other programs accept. The parser knows only similar spellings: `verify` for `version`.

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

const CONFIG: &str = "to name the configuration file, use '--config FILE'";

/// Replaces the parser's suggestions if the meaning of the unknown word is clear.
pub(super) fn add(mut error: Error) -> Error {
    let word = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let Some(ContextValue::String(word)) = word else {
        return error;
    };

    // Below a command such as `token`, the parser's own suggestion fits these words.
    let is_first_word = error.to_string().contains("roadstead [OPTIONS]");
    let tip = match word.as_str() {
        "ls" | "list" | "images" | "tags" | "catalog" if is_first_word => {
            "to list repositories, use 'roadstead usage'; to list tags, use the web UI or 'skopeo list-tags'"
        }
        "rm" | "rmi" | "remove" | "delete" | "untag" if is_first_word => {
            "to delete an image, use the web UI or 'skopeo delete', and then 'roadstead garbage-collect'"
        }
        "version" => "to print the version, use 'roadstead --version'",
        "user" | "users" | "adduser" | "useradd" | "passwd" | "password" => {
            "to add, change or delete a user, use 'roadstead htpasswd'"
        }
        "config" => "to check a configuration, use 'roadstead check --config FILE'",
        "--port" => {
            "to change the port of a registry, set 'http.addr', or 'REGISTRY_HTTP_ADDR=:8000'"
        }
        "-c" => CONFIG,
        path if error.kind() == ErrorKind::InvalidSubcommand && path.contains(['.', '/']) => CONFIG,
        _ => return error,
    };
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::SuggestedArg);
    let tips = ContextValue::StyledStrs(vec![tip.into()]);
    error.insert(ContextKind::Suggested, tips);
    error
}
