//! Published instructions for the CNCF registry's image: five set-ups, step by step, with this registry's image under
//! the same name, on a machine with its own engine.
//!
//! Each set-up is one test, because a machine takes seconds to start. Its steps are functions.

mod cluster;
mod deploying;
mod home;
mod howto;
mod image;
mod network;
mod proxied;

use roadstead_tests::Machine;

/// Roadstead's own guide. It is in this suite because it needs the image.
#[test]
fn the_quick_start_with_compose_works() {
    crate::guides::follow("compose", &[], || {
        let machine = Machine::with_registry(&["roadstead:latest"]);
        machine.add_image("alpine");
        machine
    });
}

/// Waits until a registry answers, protected or not.
#[track_caller]
fn answers(machine: &Machine, url: &str) {
    let script = format!("curl --silent --insecure --output /dev/null {url}");
    machine.until(&format!("{url} answered"), &script);
}

/// The status that curl gets for these arguments.
#[track_caller]
fn status(machine: &Machine, arguments: &str) -> String {
    let script = format!(
        "curl --silent --show-error --output /dev/null --write-out '%{{http_code}}' {arguments}"
    );
    machine.run(&script).text()
}

/// Pushes an image, removes it locally, and pulls it: the engine has the same image again.
#[track_caller]
pub(crate) fn pushed_and_pulled_back(machine: &Machine, image: &str) {
    let output = machine.run(&format!("docker push {image}")).text();
    assert!(output.contains("latest: digest: sha256:"), "{output}");
    assert!(output.contains(" size: "), "{output}");
    let id = |machine: &Machine| {
        let inspect = format!("docker image inspect --format '{{{{.Id}}}}' {image}");
        machine.run(&inspect).text()
    };
    let before = id(machine);
    machine.run(&format!("docker image rm {image}"));
    let output = machine.run(&format!("docker pull {image}")).text();
    assert!(output.contains("Digest: sha256:"), "{output}");
    assert_eq!(id(machine), before);
}
