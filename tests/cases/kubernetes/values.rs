//! Values as people write them, also for twuni's chart: they work, or the message names the remedy.

use roadstead_tests::tools;
use serde_json::json;

use super::consistency::assert_consistent;
use super::objects::{Chart, container, deployed, each, pod, template, values};

const CLUSTER: &str = "--set=cluster.enabled=true,secrets.clusterSecretRef=cluster,persistence.accessMode=ReadWriteMany";

#[test]
fn kubernetes_accepts_values_as_people_write_them() {
    let chart = Chart::start();
    for (file, outside) in [
        ("defaults-of-twuni", &[][..]),
        ("empty-keys", &[]),
        ("names-like-numbers", &["2024", "1e3", "1", "true"]),
    ] {
        assert_consistent(&chart.objects(&[&values(file)]), outside);
    }
    chart.objects(&[&values("names-like-numbers"), "--set=cluster.enabled=true"]);
    deletion_is_off_until_a_value_turns_it_on(&chart);
    leftovers_and_collisions_yield(&chart);
    secrets_replace_files_that_no_volume_provides(&chart);
    keys_of_the_storage_are_in_the_secret(&chart);
    logins_at_peers_come_from_secrets(&chart);
    doubtful_values_give_a_warning(&chart);
    the_budget_of_the_members_keeps_a_majority(&chart);
    only_nodes_are_replaced_for_their_secrets(&chart);
}

fn deletion_is_off_until_a_value_turns_it_on(chart: &Chart) {
    for (value, is_on) in [
        ("--set=persistence.size=1Gi", false),
        ("--set=persistence.deleteEnabled=true", true),
        ("--set=configData.storage.delete.enabled=true", true),
    ] {
        let objects = chart.objects(&[value]);
        let written = objects.configuration(objects.named("Deployment", "registry-roadstead"));
        let setting = format!("delete:\n    enabled: {is_on}\n");
        assert!(written.contains(&setting), "{value}: {written}");
    }
}

fn logins_at_peers_come_from_secrets(chart: &Chart) {
    let objects = chart.objects(&[&values("replication"), CLUSTER]);
    assert_consistent(&objects, &["cluster", "us-login"]);
    let nodes = objects.named("Deployment", "registry-roadstead-nodes");
    let written = objects.configuration(nodes);
    assert!(
        written.contains("site: eu\n") && !written.contains("S3cret"),
        "{written}"
    );
    let own = objects.secret(
        "registry-roadstead",
        "REGISTRY_REPLICATION_PEERS_OLD_PASSWORD",
    );
    assert_eq!(own.as_deref(), Some("#S3cret"));

    let file = "replication_peers_us_east_password";
    let source =
        json!({"secret": {"name": "us-login", "items": [{"key": "password", "path": file}]}});
    let volume = each(&pod(nodes)["volumes"]).find(|it| it["name"] == "passwords");
    assert!(each(&volume.expect("a volume")["projected"]["sources"]).any(|it| *it == source));
    let variable = json!({
        "name": "REGISTRY_REPLICATION_PEERS_US_EAST_PASSWORDFILE",
        "value": format!("/etc/roadstead/passwords/{file}"),
    });
    assert!(each(&container(nodes)["env"]).any(|it| *it == variable));
}

fn leftovers_and_collisions_yield(chart: &Chart) {
    let objects = chart.objects(&[&values("leftovers-and-collisions")]);
    assert_consistent(&objects, &[]);
    let registry = objects.named("Deployment", "registry-roadstead");
    let written = objects.configuration(registry);
    for line in [
        "rootdirectory: /var/lib/registry\n",
        "maxthreads: 100\n",
        "delete:\n    enabled: false\n",
        "addr: localhost:5001\n",
        "remoteurl: https://registry-1.docker.io\n",
    ] {
        assert!(written.contains(line), "{line}: {written}");
    }
    let container = container(registry);
    let users = json!({"name": "users", "mountPath": "/auth"});
    assert!(each(&container["volumeMounts"]).any(|mount| *mount == users));
    assert_eq!(container["resources"]["requests"]["memory"], "100Mi");
    assert!(pod(registry)["securityContext"]["runAsNonRoot"].is_null());
    let secret = |key| objects.secret("registry-roadstead", key);
    assert_eq!(secret("proxyPassword").as_deref(), Some("secret"));
    assert_eq!(secret("s3SecretKey"), None);
    let ingress = objects.named("Ingress", "registry-roadstead");
    let annotations = &ingress["metadata"]["annotations"];
    assert_eq!(annotations["example.com/bytes"], "10000000");
    let service = objects.named("Service", "registry-roadstead");
    assert_eq!(service["spec"]["sessionAffinity"], "ClientIP");
}

fn secrets_replace_files_that_no_volume_provides(chart: &Chart) {
    let objects = chart.objects(&[
        "--set=secrets.htpasswdSecretRef=users,configData.auth.htpasswd.path=/etc/docker/registry/htpasswd",
        "--set=tlsSecretName=tls,configData.http.tls.key=/certs/key,deployment.labels.team=images",
    ]);
    let registry = objects.named("Deployment", "registry-roadstead");
    assert_eq!(registry["metadata"]["labels"]["team"], "images");
    let written = objects.configuration(registry);
    for path in [
        "/etc/roadstead/users/htpasswd",
        "/etc/roadstead/tls/tls.key",
    ] {
        assert!(written.contains(path), "{path}: {written}");
    }
}

fn keys_of_the_storage_are_in_the_secret(chart: &Chart) {
    let azure = "storage=azure,azure.accountname=a,azure.container=c,azure";
    let gcs = "storage=gcs,gcs.bucket=b,gcs";
    for (section, setting, key) in [
        (
            "storage=s3,s3.bucket=b,configData.storage.s3",
            "secretKey=hidden",
            "REGISTRY_STORAGE_S3_SECRETKEY",
        ),
        (
            azure,
            "accountkey=hidden",
            "REGISTRY_STORAGE_AZURE_ACCOUNTKEY",
        ),
        (
            azure,
            "credentials.secret=hidden",
            "REGISTRY_STORAGE_AZURE_CREDENTIALS_SECRET",
        ),
        (
            gcs,
            "credentials.private_key=hidden",
            "REGISTRY_STORAGE_GCS_CREDENTIALS",
        ),
        // {"type":"hidden"}
        (gcs, "encodedkey=eyJ0eXBlIjoiaGlkZGVuIn0=", "key.json"),
    ] {
        let objects = chart.objects(&[&format!("--set={section}.{setting}")]);
        let registry = objects.named("Deployment", "registry-roadstead");
        let written = objects.configuration(registry);
        assert!(
            !written.contains("hidden") && !written.contains("encodedkey"),
            "{written}"
        );
        let secret = objects.secret("registry-roadstead", key).expect(key);
        assert!(secret.contains("hidden"), "{key}: {secret}");
        assert!(pod(registry).to_string().contains(key), "{key}");
    }
}

fn doubtful_values_give_a_warning(chart: &Chart) {
    for (settings, warning) in [
        ("storage=filesystem,s3.bucket=b", "s3.bucket has no effect"),
        (
            "secrets.htpasswdSecretRef=users,configData.auth.htpasswd.path=/var/lib/registry/users",
            "those of /var/lib/registry/users",
        ),
    ] {
        let notes = chart.notes(&[&format!("--set={settings}")]);
        assert!(notes.contains(warning), "{warning}: {notes}");
    }
}

fn the_budget_of_the_members_keeps_a_majority(chart: &Chart) {
    let objects = chart.objects(&[CLUSTER, "--set=podDisruptionBudget.minAvailable=1"]);
    for (part, field) in [("metadata", "maxUnavailable"), ("nodes", "minAvailable")] {
        let name = format!("registry-roadstead-{part}");
        assert_eq!(
            objects.named("PodDisruptionBudget", &name)["spec"][field],
            1
        );
    }
}

fn only_nodes_are_replaced_for_their_secrets(chart: &Chart) {
    let before = chart.objects(&[CLUSTER]);
    let after = chart.objects(&[CLUSTER, "--set=secrets.haSharedSecret=other"]);
    let changed = after.workloads().zip(before.workloads());
    let changed = changed.filter(|(after, before)| after != before);
    let changed: Vec<_> = changed.map(|(it, _)| &it["metadata"]["name"]).collect();
    assert_eq!(changed, ["registry-roadstead-nodes"]);
}

/// Settings, and a part of the message for each. Helm reports the mistakes of one row together.
const REFUSED: &[(&str, &[&str])] = &[
    ("persistence.existingclaim=x", &["existingclaim"]),
    ("cluster.members.replicas=2", &["1, 3, 5"]),
    ("service=null", &["service.port has no value"]),
    ("persistence=null", &["persistence.enabled has no value"]),
    (
        "tlsSecretName=tls,httpRoute.enabled=true,httpRoute.parentRefs[0].name=public,httpRoute.hostnames[0]=*.example.com",
        &["httpRoute.hostnames or externalURL"],
    ),
    ("persistence.size=10GB", &["Write it as 10Gi"]),
    ("podLabels.team=a b", &["podLabels.team: a label has"]),
    ("storage=gcs", &["gcs.bucket is missing"]),
    ("replication.peers.us.pasword=a", &["pasword"]),
    (
        "replication.peers.US.remoteurl=us.example,replication.peers.US.secretRef=a,replication.peers.US.password=b",
        &[
            "name this site",
            "in lower-case letters",
            "the peer's URL",
            "pull is missing",
            "two logins",
        ],
    ),
    ("storage=swift", &["s3.regionendpoint"]),
    (
        "cluster.enabled=true,configData.http.proxyprotocol=true,cluster.gateways.configData.gateway.proxyprotocol.accept=true",
        &[
            "http.proxyprotocol: the kubelet",
            "proxyprotocol.accept: the kubelet",
        ],
    ),
    (
        "s3.bucket=a,gcs.bucket=a,azure.container=a,proxy.enabled=true,configData.proxy.remoteurl=https://b.example",
        &[
            "Set storage: s3",
            "Set storage: gcs",
            "Set storage: azure",
            "as proxy.remoteurl",
        ],
    ),
    (
        "storage=gcs,gcs.bucket=a,gcs.encodedkey=a-b",
        &["set secrets.gcs.secretRef"],
    ),
    (
        "storage=s3,secrets.s3.accessKey=a",
        &["s3.bucket is missing", "set both"],
    ),
    (
        "storage=azure",
        &[
            "azure.accountname is missing",
            "azure.credentials.type: default_credentials",
        ],
    ),
    (
        "configData.http.addr=:80,configData.storage.s3.bucket=a,replicaCount=2,diskCache.enabled=true,\
         secrets.htpasswd=/auth/htpasswd,configData.auth.token.realm=a,fullnameOverride=2024-images",
        &[
            "as service.port",
            "configData.storage.s3: choose",
            "Set cluster.enabled: true",
            "diskCache.enabled:",
            "--set-file secrets.htpasswd=FILE",
            "configData.auth.token:",
            "set fullnameOverride",
        ],
    ),
    (
        "cluster.enabled=true,ingress.enabled=true,httpRoute.enabled=true,autoscaling.enabled=true,\
         autoscaling.maxReplicas=1,podDisruptionBudget.minAvailable=1,podDisruptionBudget.maxUnavailable=1,\
         cluster.members.extraVolumes[0].name=log",
        &[
            "openssl rand -base64 32",
            "accessMode: ReadWriteMany",
            "ingress.hosts is empty",
            "httpRoute.parentRefs is empty",
            "autoscaling.minReplicas (2) is above",
            "minAvailable and maxUnavailable",
            "cluster.members.extraVolumes:",
        ],
    ),
    (
        "garbageCollect.enabled=true,updateStrategy.type=RollingUpdate,namespace=images,image.repository=registry,\
         image.tag=3.0.0,extraVolumeMounts[0].name=auth,extraVolumeMounts[0].mountPath=/etc/distribution/config.yml",
        &[
            "configData.gc: {interval: 24h, untagged: true}",
            "updateStrategy:",
            "--namespace images",
            "registry:3.0.0",
            "settings in configData",
            "volume auth",
        ],
    ),
    (
        "podLabels.app=a,resources.requests.memory=1Gi,resources.limits.memory=1G,initContainers[0].name=registry,\
         extraVolumeMounts[0].name=data,extraVolumeMounts[0].mountPath=/var/lib/registry,ingress.enabled=true,\
         ingress.hosts[0]=a.example:443,extraEnvVars[0].name=REGISTRY_HTTP_DEBUG_ADDR,extraEnvVars[0].value=:5001",
        &[
            "label app",
            "resources.requests.memory is above",
            "initContainers:",
            "as persistence.existingClaim",
            "ingress.hosts: a.example:443",
            "has no login",
        ],
    ),
];

#[test]
fn misspelt_and_impossible_values_are_refused_with_the_remedy() {
    for helm in ["helm3", "helm"] {
        let helm = tools::conda(helm);
        for (settings, parts) in REFUSED {
            let set = format!("--set={settings}");
            let message = template(&helm, &deployed("helm"), &[&set]).fails().stderr;
            for part in *parts {
                assert!(message.contains(part), "{part}: {message}");
            }
        }
    }
}

#[test]
fn texts_that_helm_reads_as_numbers_are_refused() {
    // As in a file of values, each number of --set-json is a float.
    let numbers = json!({
        "retention": {"rules": [{"tags": [2.0, "1.10", false], "repositories": 2024, "keep": {"newest": 5}}]},
        "access": {"groups": {"team": [7]}, "identities": [{"claims": {"id": 7, "protected": true}}]},
        "ui": {"oidc": {"clientid": 7, "clientsecret": 424_242, "tokendays": 7}},
        "log": {"fields": {"tenant": 284_759_302_847_593_028_u64}},
        "http": {"headers": {"Access-Control-Max-Age": [1_728_000]}},
        "tags": {"maxtags": 100},
        "gc": {"bytes": 50_000_000_000_u64},
    });
    for helm in ["helm3", "helm"] {
        let helm = tools::conda(helm);
        let set = format!("--set-json=configData={numbers}");
        let message = template(&helm, &deployed("helm"), &[&set]).fails().stderr;
        let refused = message.lines().filter(|line| line.ends_with("in quotes"));
        let refused: Vec<_> = refused
            .filter_map(|line| line.split_whitespace().next())
            .collect();
        let expected = [
            "configData.access.groups.team[0]",
            "configData.access.identities[0].claims.id",
            "configData.log.fields.tenant",
            "configData.retention.rules[0].repositories",
            "configData.retention.rules[0].tags[0]",
            "configData.retention.rules[0].tags[2]",
            "configData.ui.oidc.clientid",
            "configData.ui.oidc.clientsecret",
        ];
        assert_eq!(refused, expected, "{message}");
        assert!(!message.contains("424242"), "{message}");
    }
}
