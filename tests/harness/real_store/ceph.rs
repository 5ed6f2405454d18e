//! Ceph with one monitor, one OSD in memory, and its S3 gateway. No proxy is in front: one would add missing headers.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use super::{KEYS, RealStore, START};
use crate::process::Process;
use crate::{Run, free_ports};

const CLUSTER: &str = "6a1f0d5c-2b7e-4c39-9d41-0c5e8f3a7b12";

impl RealStore {
    pub fn ceph() -> Self {
        let home = crate::scratch();
        let [monitor_port, port] = free_ports();
        let monitor = format!("[v2:127.0.0.1:{monitor_port}]");
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        let file = home.path().join("ceph.conf");
        std::fs::write(&file, settings(home.path(), &monitor, addr)).expect("a configuration");
        std::fs::create_dir(home.path().join("osd")).expect("a directory");

        // Debian's `ceph` needs Debian's Python.
        let run = |program: &str, words: &str| {
            let run = Run::new(program)
                .env("PATH", "/usr/bin")
                .env("CEPH_CONF", &file);
            run.args(words.split(' '))
                .dir(home.path())
                .deadline(START)
                .ok();
        };
        let start = |program: &str, words: &str| {
            let mut command = Command::new(program);
            command.env("CEPH_CONF", &file).args(words.split(' '));
            Process::start(command, &home.path().join(format!("{program}.log")))
        };

        run(
            "monmaptool",
            &format!("--create --fsid {CLUSTER} --addv a {monitor} monmap"),
        );
        run("ceph-mon", "--id a --mkfs --monmap monmap");
        let mut processes = vec![start("ceph-mon", "--id a -d")];

        run("ceph", "osd create");
        run("ceph-osd", "--id 0 --mkfs");
        processes.push(start("ceph-osd", "--id 0 -d"));

        let (access_key, secret) = KEYS;
        run(
            "radosgw-admin",
            &format!(
                "user create --uid tests --display-name tests --access-key {access_key} --secret {secret}"
            ),
        );
        processes.push(start("radosgw", "-d"));

        let store = Self {
            _processes: processes,
            addr,
            home,
        };
        store.create_bucket();
        store
    }
}

fn settings(home: &Path, monitor: &str, gateway: SocketAddr) -> String {
    let home = home.display();
    format!(
        "[global]
fsid = {CLUSTER}
mon host = {monitor}
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = {home}
crash dir = {home}
log file =
mon cluster log to file = false
mon data = {home}/mon
mon data avail crit = 0
osd data = {home}/osd
osd objectstore = memstore
memstore device bytes = 4294967296
osd pool default size = 1
osd pool default pg num = 2
osd pool default pgp num = 2
osd crush chooseleaf type = 0
rgw data = {home}
rgw frontends = beast endpoint={gateway}
[osd]
public addr = 127.0.0.1
cluster addr = 127.0.0.1
"
    )
}
