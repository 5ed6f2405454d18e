//! The image itself: its entry point, names and users; and the files for running it that are shipped with it.

use roadstead_tests::{Machine, Run, scratch};

use super::{answers, pushed_and_pulled_back, status};

/// A file of `deploy/compose`.
pub(super) fn composed(name: &str) -> String {
    deployed(&format!("compose/{name}"))
}

pub(super) fn deployed(path: &str) -> String {
    let path = format!("{}/../deploy/{path}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[test]
fn the_image_and_its_shipped_files_work() {
    let machine = Machine::with_registry(&["registry:2", "roadstead:latest"]);
    machine.add_image("app");
    machine.add_nginx(&["nginx"]);
    the_entry_point_accepts_all_argument_forms(&machine);
    the_garbage_collect_command_works(&machine);
    the_registry_listens_on_ipv4_and_ipv6(&machine);
    the_container_can_run_as_another_user(&machine);
    either_configuration_starts(&machine);
    passwords_are_managed(&machine);
    the_shipped_compose_files_start(&machine);
    the_shipped_haproxy_takes_an_open_registry_out(&machine);
    the_dockerfile_makes_the_same_image(&machine);
}

#[test]
fn the_server_and_the_commands_in_a_container_use_one_file() {
    let machine = Machine::with_registry(&["registry:2"]);
    machine.write(
        "/srv/login.yml",
        "version: 0.1\nstorage: {filesystem: {rootdirectory: /var/lib/registry}}\nhttp: {addr: ':5000'}\n\
         auth: {htpasswd: {realm: r, path: /tmp/users}}\n",
    );

    for (file, rest) in [
        ("/etc/roadstead/config.yml", "registry:2"),
        (
            "/named.yml",
            "-e REGISTRY_CONFIGURATION_PATH=/named.yml registry:2",
        ),
        ("/argument.yml", "registry:2 /argument.yml"),
        (
            "/wrapped.yml",
            "registry:2 sh -c 'sh /entrypoint.sh serve /wrapped.yml; exit'",
        ),
    ] {
        machine.run(&format!(
            "docker run -d -p 5000:5000 --name registry -v /srv/login.yml:{file} {rest}"
        ));
        machine.until("the registry answers", "curl -sf http://localhost:5000/");
        assert_eq!(
            status(&machine, "http://localhost:5000/v2/"),
            "401",
            "{rest}"
        );

        for command in [
            "logs registry",
            "exec registry roadstead check",
            "exec -w /tmp registry roadstead status",
        ] {
            let printed = machine.run(&format!("docker {command}")).printed();
            let expected = if command.ends_with("check") {
                "login by htpasswd"
            } else {
                file
            };
            assert!(printed.contains(expected), "{rest}: {printed}");
        }
        machine.run("docker rm --force --volumes registry");
    }
}

#[test]
fn variables_and_health_checks_for_the_cncf_registrys_image_work() {
    let machine = Machine::with_registry(&["registry:2"]);
    machine.run(
        "docker run -d -p 5000:5000 --name registry -e 'REGISTRY_HTTP_HEADERS_Access-Control-Allow-Origin=[http://ui]' registry:2",
    );
    answers(&machine, "http://localhost:5000/v2/");
    machine.run(
        "curl -sI http://localhost:5000/v2/ | grep -i '^access-control-allow-origin: http://ui'",
    );

    for check in [
        "pgrep registry",
        "pidof registry",
        "nc -z localhost 5000",
        "nc -vz -w 2 127.0.0.1 5000",
        "wget --quiet --tries=1 --spider http://localhost:5000/v2/",
        "wget --no-verbose --timeout=3 -O /dev/null http://127.0.0.1:5000/",
        "wget -q -T 3 -O - http://localhost:5000/v2/",
        "registry --version",
    ] {
        machine.run(&format!(
            "docker exec registry {check}; docker exec registry /bin/sh -c '{check} || exit 1'"
        ));
    }
    let without_server = "docker run --rm registry:2 sh -c 'pgrep -x registry || nc -z localhost 5000 || echo unhealthy'";
    assert_eq!(machine.run(without_server).text(), "unhealthy");

    let checked = machine.run("docker run --rm registry:2 check").text();
    assert!(
        checked.contains("storing in /var/lib/registry"),
        "{checked}"
    );
}

#[test]
fn health_checks_work_over_tls_and_do_not_slow_a_stop() {
    let machine = Machine::with_registry(&["registry:2"]);
    machine.run(
        "mkdir -p /srv/certs; cd /srv/certs
         openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=unused -addext subjectAltName=DNS:hub.local \
           -keyout key.pem -out certificate.pem
         docker run -d -p 5000:5000 --name registry -v /srv/certs:/certs \
           -e REGISTRY_HTTP_TLS_CERTIFICATE=/certs/certificate.pem -e REGISTRY_HTTP_TLS_KEY=/certs/key.pem registry:2",
    );
    machine.until(
        "the registry serves",
        "curl -skf https://localhost:5000/v2/",
    );

    for check in [
        "wget --no-check-certificate --spider https://localhost:5000/",
        "wget --no-check-certificate -q -T 3 -O /dev/null https://localhost:5000/readyz",
        "wget --no-check-certificate -S --spider https://localhost:5000/v2/ 2>&1 | grep 200",
        "roadstead probe --insecure https://localhost:5000/readyz",
        "! wget --no-check-certificate --spider https://localhost:5000/missing",
        "! wget --no-check-certificate --spider https://localhost:5001/",
        "! wget --spider https://localhost:5000/",
    ] {
        machine.run(&format!("docker exec registry sh -c '{check}'"));
    }

    // Docker kills the registry if that waits eight seconds for balancers.
    machine.run("docker stop -t 6 registry");
    let code = machine.run("docker inspect -f '{{.State.ExitCode}}' registry");
    assert_eq!(code.text(), "0");
}

fn the_entry_point_accepts_all_argument_forms(machine: &Machine) {
    let output_of = |arguments: &str| {
        machine
            .run(&format!("docker run --rm registry:2 {arguments}"))
            .printed()
    };
    let version = output_of("--version");
    assert!(version.starts_with("registry roadstead v"), "{version}");
    assert!(output_of("-v").starts_with("registry roadstead v"));
    assert!(output_of("help").contains("garbage-collect"));
    assert!(output_of("serve --help").contains("registry serve"));
    assert!(output_of("garbage-collect --help").contains("--delete-untagged"));
    assert!(output_of("sh -c 'echo anything else'").contains("anything else"));
    assert!(output_of("roadstead --version").starts_with("roadstead "));
    for arguments in ["/no/such.yml", "serve /no/such.yaml"] {
        let ended = machine.run(&format!(
            "docker run --rm registry:2 {arguments} || echo $?"
        ));
        assert_eq!(ended.text(), "1");
        for output in ["configuration error", "/no/such.y", "Usage: registry serve"] {
            assert!(ended.stderr.contains(output), "{output}: {}", ended.stderr);
        }
    }
}

fn the_garbage_collect_command_works(machine: &Machine) {
    machine.run(
        "docker run -d -p 5000:5000 --name registry -v /srv/data:/var/lib/registry \
           -e REGISTRY_STORAGE_DELETE_ENABLED=true registry:2",
    );
    answers(machine, "http://localhost:5000/v2/");
    machine.run("docker tag app localhost:5000/app");
    pushed_and_pulled_back(machine, "localhost:5000/app");
    let named = machine.run(
        "curl -sI -H 'Accept: */*' http://localhost:5000/v2/app/manifests/latest \
           | sed -n 's/\\r//; s/^docker-content-digest: //Ip'",
    );
    let delete = format!(
        "curl -sf -X DELETE http://localhost:5000/v2/app/manifests/{}",
        named.text()
    );
    machine.run(&delete);
    machine.run("docker stop registry; docker rm -v registry");
    let collect = "docker run --rm -v /srv/data:/var/lib/registry registry:2 garbage-collect";
    let dry = machine.run(&format!("{collect} -d -m /etc/docker/registry/config.yml"));
    assert!(
        dry.text().contains("blob eligible for deletion: sha256:"),
        "{}",
        dry.text()
    );
    let blobs = "find /srv/data/docker/registry/v2/blobs -name data | wc -l";
    assert_ne!(machine.run(blobs).text(), "0");
    machine.run(&format!(
        "{collect} --dry-run=false /etc/docker/registry/config.yml"
    ));
    assert_eq!(machine.run(blobs).text(), "0");
}

fn the_registry_listens_on_ipv4_and_ipv6(machine: &Machine) {
    machine.run("docker run -d --network host --name registry registry:2");
    for host in ["127.0.0.1", "[::1]", "192.168.1.177"] {
        answers(machine, &format!("http://{host}:5000/v2/"));
    }
    machine.run("docker rm --force --volumes registry");
}

fn the_container_can_run_as_another_user(machine: &Machine) {
    machine.run(
        "install -d -o 4321 -g 4321 /srv/theirs
         docker run -d -p 5000:5000 --name registry --user 4321:4321 -v /srv/theirs:/var/lib/registry registry:2",
    );
    answers(machine, "http://localhost:5000/v2/");
    pushed_and_pulled_back(machine, "localhost:5000/app");
    let others = "find /srv/theirs -not -user 4321 | wc -l";
    assert_eq!(machine.run(others).text(), "0");
    machine.run("docker rm --force --volumes registry");
}

/// Images of the reference's third version have their configuration in another place, with other settings.
fn either_configuration_starts(machine: &Machine) {
    let (v2, v3) = (
        "/etc/docker/registry/config.yml",
        "/etc/distribution/config.yml",
    );
    // The third version's configuration enables deletion.
    let deletes = |options: &str, arguments: &str| {
        machine.run(&format!(
            "docker run -d -p 5000:5000 --name registry {options} registry:2 {arguments}"
        ));
        answers(machine, "http://localhost:5000/v2/");
        let digest = format!("sha256:{}", "0".repeat(64));
        let asked = format!("-X DELETE http://localhost:5000/v2/none/manifests/{digest}");
        let status = status(machine, &asked);
        machine.run("docker rm --force --volumes registry");
        status == "404"
    };
    assert!(!deletes("", v2), "as version 2");
    assert!(deletes("", v3), "as version 3");
    // Without a file argument, the configuration of the image applies, unless it was replaced.
    assert!(!deletes("", "serve"), "as without arguments");
    machine.run(&format!(
        "docker run --rm registry:2 cat {v3} >/srv/own.yml && echo >>/srv/own.yml"
    ));
    let mounted = |path: &str| format!("-v /srv/own.yml:{path}");
    for one in [v2, v3] {
        assert!(deletes(&mounted(one), "serve"), "{one} is replaced");
    }
    let reported = machine.run(&format!(
        "sed s/5000/5002/ /srv/own.yml >/srv/other.yml
         docker run --rm {} -v /srv/other.yml:{v3} registry:2 garbage-collect 2>&1 || echo ended with $?",
        mounted(v2)
    ));
    assert!(reported.text().contains("two configurations"));
    assert!(
        reported.text().ends_with("ended with 1"),
        "{}",
        reported.text()
    );
}

fn passwords_are_managed(machine: &Machine) {
    let ours = "docker run --rm -i -v /srv/users:/users --entrypoint htpasswd registry:2";
    machine.run("mkdir /srv/users");
    let output_of = |arguments: &str| machine.run(&format!("{ours} {arguments}")).stderr;
    assert!(output_of("-cBb /users/f alice one").contains("Adding password for user alice"));
    assert!(output_of("-bB /users/f bob two").contains("Adding password for user bob"));
    assert!(
        output_of("-bB -C 6 /users/f alice three").contains("Updating password for user alice")
    );
    machine.run("htpasswd -vb /srv/users/f alice three; htpasswd -vb /srv/users/f bob two");
    machine.run("htpasswd -bB /srv/users/f carol four");
    assert!(output_of("-vb /users/f carol four").contains("Password for user carol correct."));
    assert!(output_of("-D /users/f bob").contains("Deleting password for user bob"));
    let users = machine.run("cut -d: -f1 /srv/users/f").text();
    assert_eq!(users, "alice\ncarol");
    let asked = machine.run(&format!(
        "printf 'five\\n' | {ours} -niB dora > dora; htpasswd -vb dora dora five"
    ));
    assert!(asked.stderr.contains("correct"), "{}", asked.stderr);
    for (arguments, code) in [
        ("-vb /users/f alice wrong", "3"),
        ("-vb /users/f nobody x", "6"),
        ("-b /users/none alice x", "1"),
        ("-bm /users/f alice x", "2"),
        ("-nb a:b x", "6"),
    ] {
        let ended = machine.run(&format!("{ours} {arguments} >/dev/null || echo $?"));
        assert_eq!(ended.text(), code, "{arguments}: {}", ended.stderr);
    }
}

fn the_shipped_compose_files_start(machine: &Machine) {
    for file in ["registry.yml", "variables.yml"] {
        machine.write("/root/shipped/docker-compose.yml", composed(file));
        machine.write(
            "/root/shipped/.env",
            composed("variables.env").replace("5001", "5000"),
        );
        machine.run("cd shipped; docker-compose up -d");
        answers(machine, "http://localhost:5000/v2/");
        pushed_and_pulled_back(machine, "localhost:5000/app");
        machine.run("cd shipped; docker-compose down");
    }
    machine.write(
        "/root/nginx/docker-compose.yml",
        composed("behind-nginx.yml"),
    );
    machine.write(
        "/root/nginx/nginx/registry.conf",
        deployed("samples/nginx.conf"),
    );
    machine.add_names(&["hub.local"]);
    machine.run(
        "cd nginx/nginx
         openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=unused -addext subjectAltName=DNS:hub.local \
           -keyout domain.key -out domain.crt
         mkdir -p /etc/docker/certs.d/hub.local; cp domain.crt /etc/docker/certs.d/hub.local/ca.crt
         cd ..; docker run --rm --volume $PWD/auth:/auth roadstead:latest htpasswd -cb /auth/htpasswd alice secret
         docker-compose up -d; docker tag app hub.local/app",
    );
    machine.until(
        "the registry answered behind nginx",
        "curl -sf -u alice:secret --cacert nginx/nginx/domain.crt https://hub.local/v2/",
    );
    machine.fails("docker push hub.local/app");
    machine.run("docker login --username alice --password secret hub.local");
    pushed_and_pulled_back(machine, "hub.local/app");
    machine.run("cd nginx; docker-compose down");
}

/// A health check of a registry without a login fails, and one of a registry with a login succeeds.
fn the_shipped_haproxy_takes_an_open_registry_out(machine: &Machine) {
    machine.write("/etc/haproxy/registry.cfg", deployed("samples/haproxy.cfg"));
    machine.run(
        "cat nginx/nginx/domain.crt nginx/nginx/domain.key > /etc/haproxy/registry.pem
         docker run -d -p 5000:5000 --name registry registry:2",
    );
    answers(machine, "http://localhost:5000/v2/");
    machine.run("haproxy -D -p /run/haproxy.pid -f /etc/haproxy/registry.cfg");
    let asked = "curl -sk -o /dev/null -w '%{http_code}' https://hub.local/v2/";
    machine.until("the open registry was down", &format!("{asked} | grep 503"));
    machine.run(
        "docker rm --force --volumes registry
         docker run -d -p 5000:5000 --name registry -v /srv/users:/users -e REGISTRY_AUTH=htpasswd \
           -e REGISTRY_AUTH_HTPASSWD_REALM=r -e REGISTRY_AUTH_HTPASSWD_PATH=/users/f registry:2",
    );
    machine.until("the closed registry was up", &format!("{asked} | grep 401"));
    let alice = "-k -u alice:three https://hub.local/v2/";
    assert_eq!(status(machine, alice), "200");
}

/// The base image cannot be pulled here. Its replacement has the tools of this machine, and a `cargo` that provides the built
/// program.
fn the_dockerfile_makes_the_same_image(machine: &Machine) {
    machine.run(
        r#"mkdir base; cd base
        bare=$(docker create registry:2); docker export $bare | tar --extract; docker rm --volumes $bare
        mv usr/local/bin/roadstead program
        for tool in grep install ldd mv od realpath; do
          cp "/usr/bin/$tool" usr/local/bin/
          for library in $(ldd "/usr/bin/$tool" | grep --only-matching '/[^ ]*'); do install -D "$library" ".$library"; done
        done
        printf '#!/bin/sh\nmkdir -p target/dist\nmv /program target/dist/roadstead\n' > usr/local/bin/cargo
        printf '#!/bin/sh\n' > usr/local/bin/apt-get
        chmod +x usr/local/bin/*
        tar --create . | docker import - rust:1-bookworm"#,
    );
    machine.build("deploy/image/Dockerfile", "made:by-dockerfile");
    let fields = [
        "Entrypoint",
        "Cmd",
        "Volumes",
        "ExposedPorts",
        "User",
        "Env",
    ];
    let fields = fields
        .map(|field| format!("{{{{json .Config.{field}}}}}"))
        .join(" ");
    let of = |image: &str| {
        let inspected = machine.run(&format!("docker image inspect --format '{fields}' {image}"));
        let placed = machine.run(&format!(
            "docker run --rm {image} sh -c 'cd /; \
               find bin entrypoint.sh etc/docker etc/distribution usr/share/roadstead usr/local/share -type f | sort | xargs sha256sum; \
               readlink /bin/registry /usr/bin/htpasswd; registry --version; htpasswd -nb a b | cut -c 1-8'"
        ));
        (inspected.text(), placed.text())
    };
    assert_eq!(of("made:by-dockerfile"), of("registry:2"));
}

#[test]
fn the_shipped_systemd_units_are_valid() {
    let dir = scratch();
    let units = [
        "roadstead.service",
        "roadstead.socket",
        "roadstead-metadata.service",
        "roadstead-registry.service",
        "roadstead-gateway.service",
    ];
    for unit in units {
        let text = deployed(&format!("samples/{unit}"));
        let text = text.replace("/usr/local/bin/roadstead", "/bin/true");
        std::fs::write(dir.path().join(unit), text).expect("a unit");
    }
    let output = Run::new("systemd-analyze")
        .dir(dir.path())
        .arg("verify")
        .args(units.map(|unit| format!("./{unit}")))
        .ok();
    assert!(
        !output.printed().contains("roadstead"),
        "{}",
        output.printed()
    );
}
