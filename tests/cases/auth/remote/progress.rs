//! The line of progress of a remote command.

use roadstead_tests::registry::program;
use roadstead_tests::{Run, scratch};

use super::{Laptop, with_an_image};

fn on_terminal(laptop: &Laptop, words: &str) -> String {
    let line = format!("{} --server {} {words}", program().display(), laptop.url);
    let terminal = Run::new("script").args(["--quiet", "--return", "--command", &line, "log"]);

    let home = scratch();
    let terminal = terminal.env("DOCKER_CONFIG", laptop.docker.path());
    terminal.dir(home.path()).ok().text()
}

#[test]
fn only_a_terminal_shows_the_progress_of_a_remote_command() {
    let guarded = with_an_image();
    let laptop = guarded.laptop_of("root");

    for (words, step) in [("usage", "] counting"), ("verify", "] opening the storage")] {
        let shown = on_terminal(&laptop, words);
        assert!(shown.contains(step), "{shown:?}");
        assert!(!laptop.run(words).ok().stderr.contains(step));
    }
}
