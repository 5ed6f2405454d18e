//! The shipped systemd units, with the sample configurations that are shipped beside them.

use roadstead_tests::Systemd;

/// The machine's own address, instead of those of members, nodes and Redis.
const NAMES: &str =
    "127.0.0.1 localhost machine meta-1 meta-2 meta-3 redis node-a.internal node-b.internal\n";

fn sample(name: &str) -> String {
    let path = format!("{}/../deploy/samples/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).expect("a sample")
}

fn machine(units: &[&str]) -> Systemd {
    let machine = Systemd::start();
    machine.write("/etc/hosts", NAMES);
    for unit in units {
        machine.write(&format!("/etc/systemd/system/{unit}"), sample(unit));
    }
    machine.run("systemctl daemon-reload");
    machine
}

/// Waits for a response, and shows the output of the service if there is none.
fn answers(machine: &Systemd, unit: &str, url: &str, status: u16) {
    let ask = format!("curl -sk -o /dev/null -w '%{{http_code}}' {url} | grep -x {status}");
    machine.until(
        &format!("{unit} answered at {url}"),
        &format!("{ask} || {{ systemctl status --no-pager {unit} >&2; exit 1; }}"),
    );
    let failed = machine.run("systemctl list-units --failed --no-legend --plain");
    assert_eq!(failed, "");
}

#[test]
fn a_unit_starts_once_the_cause_of_many_failed_starts_is_gone() {
    let machine = machine(&["roadstead.service"]);
    machine.run("systemctl start roadstead");
    machine.until(
        "systemd has restarted it more than five times",
        "test $(systemctl show --value --property NRestarts roadstead) -gt 5",
    );
    machine.write("/etc/roadstead/config.yml", sample("config.yml"));
    answers(&machine, "roadstead", "http://localhost:5000/v2/", 200);
}

#[test]
fn the_units_of_a_single_registry_start_with_the_samples() {
    let machine = machine(&["roadstead.service", "roadstead.socket"]);
    machine.write("/etc/roadstead/config.yml", sample("config.yml"));
    machine.run("systemctl start roadstead.socket");
    answers(&machine, "roadstead", "http://localhost:5000/v2/", 200);
    let pushed = "curl -sf -X POST --data-binary hello -H 'Content-Type: application/octet-stream' \
        'http://localhost:5000/v2/a/blobs/uploads/?digest=sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824'";
    machine.run(pushed);
    machine.run("ls /var/lib/registry/docker/registry/v2/blobs/sha256/2c");

    // The same unit runs a machine of a cluster, which finds its entry and a directory for its log.
    let cluster = "cluster: {machines: ['meta-1:7000'], secret: hunter2hunter2hunter2}\n";
    machine.write("/etc/roadstead/config.yml", sample("config.yml") + cluster);
    machine.run("systemctl restart roadstead");
    machine.until("the machine takes a push", pushed);
    machine.run("test -f /var/lib/roadstead-metadata/raft.redb");
    machine.run("systemctl stop roadstead.socket roadstead.service");
    machine.run("rm -r /var/lib/registry/* /var/lib/roadstead-metadata/storage-id");

    // A port below 1024 and an ACME certificate, without socket activation.
    machine.run("systemctl stop roadstead.socket roadstead.service");
    machine.write("/etc/roadstead/config.yml", sample("letsencrypt.yml"));
    let users = "install -D -m 644 /dev/null /etc/roadstead/htpasswd; htpasswd -bB /etc/roadstead/htpasswd ann secret";
    machine.run(users);
    machine.run("systemctl start roadstead.service");
    machine.until(
        "the registry listens on port 443",
        "ss -ltn | grep -q ':443 '",
    );
    machine.until(
        "the ACME account is stored",
        "test -e /var/lib/roadstead/acme",
    );

    // Certbot's keys, readable by a group.
    machine.run("systemctl stop roadstead.service; useradd --system roadstead");
    machine.run(
        "live=/etc/letsencrypt/live/registry.example; mkdir -p $live; cd $live
         openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=registry.example -keyout privkey.pem -out fullchain.pem
         chmod 0755 /etc/letsencrypt/live; chgrp roadstead privkey.pem; chmod 0640 privkey.pem",
    );
    let with_files = sample("config.yml")
        .replace("  addr: localhost:5000", "  addr: :443")
        .replace("#- ", "")
        .replace(
            "/certs/fullchain.pem",
            "/etc/letsencrypt/live/registry.example/fullchain.pem",
        )
        .replace(
            "/certs/privkey.pem",
            "/etc/letsencrypt/live/registry.example/privkey.pem",
        )
        .replace("/auth/htpasswd", "/etc/roadstead/htpasswd");
    machine.write("/etc/roadstead/config.yml", with_files);
    machine.run("systemctl start roadstead.service");
    answers(&machine, "roadstead", "https://localhost/v2/", 401);
}

#[test]
fn the_units_of_a_cluster_start_with_the_samples_on_one_machine() {
    let machine = machine(&[
        "roadstead-metadata.service",
        "roadstead-registry.service",
        "roadstead-gateway.service",
    ]);
    machine.write("/etc/roadstead/member.yml", sample("cluster-member.yml"));
    machine.write("/etc/roadstead/node.yml", sample("cluster-node.yml"));
    machine.write("/etc/roadstead/gateway.yml", sample("cluster-gateway.yml"));
    // Here one member is the whole group.
    machine.run(
        "(umask 077; echo \"REGISTRY_CLUSTER_SECRET=$(openssl rand -base64 32)\" > /etc/roadstead/cluster.env)
         cd /etc/roadstead
         sed -i '/^    [23]: meta-/d' member.yml
         useradd --system --uid 990 roadstead
         htpasswd -cbB htpasswd ann secret
         install --directory --owner=roadstead /var/lib/registry
         systemctl start roadstead-metadata roadstead-registry roadstead-gateway",
    );
    answers(
        &machine,
        "roadstead-metadata",
        "http://localhost:7001/readyz",
        200,
    );
    answers(
        &machine,
        "roadstead-registry",
        "http://localhost:5000/readyz",
        200,
    );
    answers(
        &machine,
        "roadstead-gateway",
        "http://localhost:5080/readyz",
        200,
    );
}
