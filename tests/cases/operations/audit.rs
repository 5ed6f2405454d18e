//! Audit lines ignore `log.level`.

use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::registry::{command, program};
use roadstead_tests::{Client, Image, free_port, scratch, wait_for_work, wait_until};

use super::SOON;

#[test]
fn audit_lines_are_written_at_every_level_in_every_format() {
    for (level, format) in [("warn", "text"), ("error", "json"), ("warn", "logstash")] {
        let home = scratch();
        let config = home.path().join("config.yml");
        let port = free_port();
        let settings = format!(
            "version: 0.1
log: {{level: {level}, formatter: {format}, accesslog: {{disabled: true}}}}
storage: {{filesystem: {{rootdirectory: '{}/root'}}, delete: {{enabled: true}}}}
http: {{addr: '127.0.0.1:{port}'}}
",
            home.path().display()
        );
        std::fs::write(&config, settings).expect("a configuration");

        // At these levels, the log does not name the address.
        let mut serve = Command::new(program());
        serve
            .env_clear()
            .arg("serve")
            .arg(&config)
            .current_dir(home.path());
        let registry = Process::start(serve, &home.path().join("log"));
        let client = Client::new(&format!("http://127.0.0.1:{port}"));
        wait_for_work("the registry answers", SOON, || {
            let answer = client.call("GET", "/v2/").try_send();
            answer.is_some_and(|answer| answer.status == 200)
        });

        let app = client.repository("app");
        app.push("v1", &Image::new(1).build());
        app.delete_manifest("v1").expect_status(202);
        command()
            .args(["restore", "app:v1", "--config"])
            .arg(&config)
            .ok();

        for event in ["push", "delete", "restore"] {
            let field = match format {
                "text" => format!("audit={event}"),
                _ => format!("\"audit\":\"{event}\""),
            };
            wait_until(&field, SOON, || registry.log().contains(&field));
        }
        let log = registry.log();
        assert!(log.contains("http.request.remoteaddr"), "{log}");
        assert!(!log.contains("listening on"), "{log}");
    }
}
