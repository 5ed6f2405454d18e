//! The compose files of a whole cluster: images are pushed and pulled while containers are killed.

use std::time::Duration;

use roadstead_tests::{Machine, wait_for};

use super::image::{composed, deployed};
use super::pushed_and_pulled_back;

const HERE: &str = "cd ~/cluster";

/// Members, nodes and gateways.
const HEALTHY: usize = 7;

/// Only ends a case that hangs.
const ELECTS_WITHIN: Duration = Duration::from_mins(10);

#[test]
fn three_composed_machines_take_pushes_while_one_is_killed() {
    let machine = Machine::with_registry(&["roadstead:latest"]);
    machine.add_image("app");
    machine.write("/root/cluster/docker-compose.yml", composed("cluster.yml"));
    machine.run(&format!(
        "{HERE}
         (umask 077; echo \"REGISTRY_CLUSTER_SECRET=$(openssl rand -base64 32)\" > cluster.env)
         docker-compose up -d"
    ));
    let status = format!("{HERE}; docker-compose exec -T reg-1 roadstead cluster status");
    let serve = format!("{status} | grep -c serving | grep -x 3");
    machine.until("three machines serve", &serve);
    machine.run("docker tag app localhost:5001/app; docker push localhost:5001/app");
    machine.run("docker kill cluster_reg-1_1; docker pull localhost:5002/app");
    machine.run("docker tag app localhost:5003/again");
    pushed_and_pulled_back(&machine, "localhost:5003/again");
    machine.run(&format!("{HERE}; docker-compose up -d --force-recreate"));
    machine.until("the new containers serve", &serve);
    machine.run(&format!("{HERE}; docker-compose down --volumes"));
}

#[test]
fn a_composed_cluster_survives_killed_containers() {
    let machine = Machine::with_registry(&["roadstead:latest"]);
    machine.add_nginx(&["nginx"]);
    machine.add_redis(&["redis:7"]);
    machine.add_image("app");
    start_cluster(&machine);
    machine.run("docker tag app hub.local/app");
    pushed_and_pulled_back(&machine, "hub.local/app");
    status_lists_the_cluster(&machine);
    a_node_is_killed(&machine);
    a_gateway_is_killed(&machine);
    the_leader_is_killed(&machine);
    pushes_go_on_while_each_is_killed(&machine);
    machine.run(&format!("{HERE}; docker-compose down --volumes"));
}

fn start_cluster(machine: &Machine) {
    machine.write(
        "/root/cluster/docker-compose.yml",
        composed("cluster-roles.yml"),
    );
    for (file, sample) in [
        ("cluster-member.yml", "cluster-member.yml"),
        ("cluster-node.yml", "cluster-node.yml"),
        ("cluster-gateway.yml", "cluster-gateway.yml"),
        ("nginx/registry.conf", "gateways-nginx.conf"),
    ] {
        let text = deployed(&format!("samples/{sample}"));
        machine.write(&format!("/root/cluster/{file}"), text);
    }
    machine.add_names(&["hub.local"]);
    machine.run(&format!(
        "{HERE}
         (umask 077; echo \"REGISTRY_CLUSTER_SECRET=$(openssl rand -base64 32)\" > cluster.env)
         openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=unused -addext subjectAltName=DNS:hub.local \
           -keyout nginx/domain.key -out nginx/domain.crt
         mkdir -p /etc/docker/certs.d/hub.local; cp nginx/domain.crt /etc/docker/certs.d/hub.local/ca.crt
         docker run --rm --volume $PWD/auth:/auth roadstead:latest htpasswd -cb /auth/htpasswd alice secret
         docker-compose up -d"
    ));
    healthy(machine, HEALTHY);
    answers(machine);
    machine.run("docker login --username alice --password secret hub.local");
}

fn answers(machine: &Machine) {
    machine.until(
        "a node answered behind nginx and a gateway",
        "curl -sf -u alice:secret --cacert cluster/nginx/domain.crt https://hub.local/v2/",
    );
}

/// Waits until this many containers pass their health checks.
fn healthy(machine: &Machine, count: usize) {
    machine.until(
        &format!("{count} containers are healthy"),
        &format!("docker ps --quiet --filter health=healthy | wc -l | grep -x {count}"),
    );
}

fn status_lists_the_cluster(machine: &Machine) {
    let status = format!(
        "{HERE}; table=$(docker-compose exec -T meta-2 roadstead cluster status --config /etc/roadstead/member.yml) && echo \"$table\""
    );
    let lists = [
        "leads",
        "meta-1:7000",
        "meta-3:7000",
        "node-1:5000",
        "node-2:5000",
    ]
    .map(|words| format!(" && [[ $table = *{words}* ]]"));
    // On a busy machine an election or a lost lease can come between the health checks and this command.
    machine.until("the status lists the cluster", &(status + &lists.concat()));
    let secret = machine
        .run("docker inspect cluster_redis_1 cluster_nginx_1")
        .text();
    assert!(
        !secret.contains("REGISTRY_CLUSTER_SECRET"),
        "services that need no secret have none"
    );
}

/// nginx detects by itself that one of two gateways is down.
fn a_gateway_is_killed(machine: &Machine) {
    machine.run("docker kill cluster_gateway-1_1");
    answers(machine);
    machine.run("docker tag app hub.local/by-the-other");
    pushed_and_pulled_back(machine, "hub.local/by-the-other");
    machine.run("docker start cluster_gateway-1_1");
    healthy(machine, HEALTHY);
    // One gateway gets SIGTERM, and finishes its open requests.
    machine.run("docker stop cluster_gateway-2_1");
    machine.run("docker tag app hub.local/by-the-first");
    pushed_and_pulled_back(machine, "hub.local/by-the-first");
    machine.run("docker start cluster_gateway-2_1");
    healthy(machine, HEALTHY);
}

/// Killed, and not restarted.
fn a_node_is_killed(machine: &Machine) {
    machine.run("docker kill cluster_node-1_1");
    answers(machine);
    machine.run("docker tag app hub.local/again");
    pushed_and_pulled_back(machine, "hub.local/again");
    machine.run("docker start cluster_node-1_1");
    healthy(machine, HEALTHY);
    // The returning member gets the data that the other has stored.
    machine.run("docker stop cluster_node-2_1; docker image rm hub.local/again");
    machine.run("docker pull hub.local/again");
    machine.run("docker start cluster_node-2_1");
    healthy(machine, HEALTHY);
}

fn the_leader_is_killed(machine: &Machine) {
    let status = format!(
        "{HERE}; docker-compose exec -T meta-1 roadstead cluster status --json --config /etc/roadstead/member.yml"
    );
    // On a busy machine members may answer slowly.
    let leader = wait_for("the group has a leader", ELECTS_WITHIN, || {
        let status = machine.until("the members answer", &status).json();
        status["group"]["leader"].as_u64()
    });
    machine.run(&format!("docker kill cluster_meta-{leader}_1"));
    machine.run("docker tag app hub.local/without");
    pushed_and_pulled_back(machine, "hub.local/without");
    machine.run(&format!("docker start cluster_meta-{leader}_1"));
    healthy(machine, HEALTHY);
}

/// Pushes new layers until it is stopped. A failed push leaves its output. With a gateway down, one push may fail once,
/// because nginx cannot repeat a body that it has forwarded.
const PUSHES: &str = "\
set -u
cd ~/busy
for ((n = 1; ; n++)); do
  test -e stop && break
  head -c 16000000 /dev/urandom > layer
  image=hub.local/busy:$n
  DOCKER_BUILDKIT=0 docker build --quiet --tag $image . > said 2>&1
  if docker push $image > said 2>&1 || { test -e gateway-away && docker push $image >> said 2>&1; }
  then echo $n >> pushed
  else mv said failed.$n
  fi
  docker image rm $image > said 2>&1
done
touch stopped
";

/// The failures of the documented table, through all processes: no push fails because of a killed container.
fn pushes_go_on_while_each_is_killed(machine: &Machine) {
    machine.write("/root/busy/pushes", PUSHES);
    machine.write("/root/busy/Dockerfile", "FROM app\nCOPY layer /layer\n");
    machine.run("touch busy/pushed; nohup bash busy/pushes >/dev/null 2>&1 </dev/null &");
    for killed in [
        "node-1",
        "meta-1",
        "gateway-1",
        "node-2",
        "meta-2",
        "gateway-2",
        "meta-3",
        "redis",
    ] {
        let is_gateway = killed.starts_with("gateway");
        two_more_are_pushed(machine, "with all of them");
        if is_gateway {
            machine.run("touch busy/gateway-away");
        }
        machine.run(&format!("docker kill cluster_{killed}_1"));
        two_more_are_pushed(machine, &format!("without {killed}"));
        machine.run(&format!("docker start cluster_{killed}_1"));
        healthy(machine, HEALTHY);
        if is_gateway {
            machine.run("rm busy/gateway-away");
        }
    }
    machine.run("touch busy/stop");
    machine.until("the last push ended", "test -e busy/stopped");
    assert_no_push_failed(machine);
}

fn assert_no_push_failed(machine: &Machine) {
    let failed = "cd busy; shopt -s nullglob; for said in failed.*; do cat $said; done";
    assert_eq!(machine.run(failed).text(), "", "pushes failed");
}

/// One push may have been in progress before.
fn two_more_are_pushed(machine: &Machine, sentence: &str) {
    let pushed = machine.run("wc -l < busy/pushed").text();
    let pushed: u32 = pushed.trim().parse().expect("a number");
    let more = format!(
        "test $(wc -l < busy/pushed) -ge {} || ls busy/failed.*",
        pushed + 2
    );
    machine.until(&format!("two more were pushed {sentence}"), &more);
    assert_no_push_failed(machine);
}
