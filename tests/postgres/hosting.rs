//! The advice of `share` works where someone else manages the server.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};

use consortium_admin::ports;
use serde_json::{Value, json};

use super::postgres::{Server, run};
use super::source::Session;
use super::{Rig, assert_says, program, source_of, with_ledger};

#[test]
fn advice_names_the_settings_of_a_managed_service_or_of_patroni() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    // Like Aurora, this server refuses the WAL functions.
    rig.alter(
        "CREATE ROLE tenant LOGIN REPLICATION; ALTER ROLE tenant SET rds.logical_replication = 0;
        REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM public;
        CREATE TABLE t (id int PRIMARY KEY); ALTER SYSTEM SET wal_level = replica",
    );
    rig.restart_source("INT");
    let url = rig.alice.url("alice") + "&user=tenant";
    rig.start("share", &["share", &url, "--dir=alice", "--tables=t"]);
    let said = rig.stopped("share");
    assert_says(&said, "set rds.logical_replication to 1");
    assert!(!said.contains("ALTER SYSTEM"), "{said}");

    let name = "SET application_name = 'Patroni heartbeat'";
    let _patroni = Session::open(&rig, "postgres", name);
    rig.share_stops(&["--tables=t"], "--pg wal_level=logical");
}

/// A Patroni that manages one server, and keeps its own state with its built-in Raft.
struct Patroni(Child);

impl Patroni {
    fn start(program: &Path, server: &Server, api: &str, raft_port: u16) -> Self {
        let directory = server.socket();
        let postgres = server.tool("postgres");
        let address = format!("127.0.0.1:{}", server.port);
        let settings = json!({
            "scope": "erp",
            "name": "one",
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "raft": {
                "data_dir": directory.join("raft"),
                "self_addr": format!("127.0.0.1:{raft_port}"),
                "partner_addrs": [],
            },
            "bootstrap": {
                "initdb": ["no-sync", {"encoding": "UTF8"}],
                "dcs": {"loop_wait": 1, "postgresql": {"parameters": {"wal_level": "logical"}}},
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": directory.join("data"),
                "bin_dir": Path::new(postgres.get_program()).parent(),
                "pgpass": directory.join("pgpass"),
                "parameters": {"unix_socket_directories": directory},
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "standby"},
                },
            },
        });
        let file = directory.join("patroni.yml");
        fs::write(&file, settings.to_string()).expect("written");

        let owner = directory.metadata().expect("a directory");
        let log = File::create(directory.join("patroni.log")).expect("a file");
        let mut command = Command::new(program);
        command.uid(owner.uid()).gid(owner.gid()).env_clear();
        command.env("PATH", "/usr/bin:/bin").current_dir(directory);
        Self(command.arg(file).stderr(log).spawn().expect("it starts"))
    }
}

impl Drop for Patroni {
    fn drop(&mut self) {
        // Unlike SIGKILL, this also stops the server.
        run(Command::new("kill").arg(self.0.id().to_string())).ok();
        self.0.wait().expect("the process exits");
    }
}

fn call(api: &str, method: &str, path: &str, body: &Value) {
    let mut curl = Command::new("curl");
    curl.args(["-fsS", "--noproxy", "*", "-X", method, "-d"]);
    run(curl.args([body.to_string(), format!("http://{api}{path}")])).expect("Patroni agrees");
}

#[test]
#[ignore = "it needs Patroni"]
fn with_the_entry_that_share_prints_its_slot_outlives_a_restart_under_patroni() {
    let Some(patroni) = std::env::var_os("TEST_PATRONI") else {
        return consortium_testing::skip("TEST_PATRONI does not name the program patroni");
    };
    let (Some(mut alice), Some(bob)) = (Server::without_cluster(), Server::without_cluster())
    else {
        return;
    };
    let free = ports::free_pairs(2, &BTreeSet::new()).expect("free ports");
    alice.port = free[0].0.port();
    let (api, raft_port) = (free[0].1.to_string(), free[1].0.port());
    let _patroni = Patroni::start(Path::new(&patroni), &alice, &api, raft_port);
    let rig = Rig::with_servers(program(), alice, bob);
    let mut rig = with_ledger(rig, &["alice"], &[]);
    rig.until("Patroni's server", |rig| {
        let created = rig.alice.try_sql("postgres", "CREATE DATABASE alice");
        created.is_ok()
    });
    // Patroni drops unlisted slots in its first cycle too, so the test must not create one earlier.
    let log = rig.alice.socket().join("patroni.log");
    rig.until("the end of Patroni's first cycle", |_| {
        fs::read_to_string(&log).is_ok_and(|text| text.contains("no action. I am (one)"))
    });
    rig.holds("EXISTS (SELECT FROM pg_stat_activity WHERE application_name ^@ 'Patroni')");
    rig.alter("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    rig.share(&["--tables=t"]);
    rig.shares("t");
    rig.kill("share");

    let slot = rig.alter("SELECT slot_name FROM pg_replication_slots");
    let entry = format!("ignore_slots: {{name: {slot}, type: logical}}");
    assert_says(&rig.log("share"), &entry);
    let config = json!({"ignore_slots": [{"name": slot, "type": "logical"}]});
    call(&api, "PATCH", "/config", &config);
    let applied = rig.alice.socket().join("data/patroni.dynamic.json");
    rig.until("the new configuration", |_| {
        fs::read_to_string(&applied).is_ok_and(|text| text.contains(&slot))
    });

    // The loss of the second slot shows that Patroni has cleaned up.
    rig.alter("SELECT pg_create_logical_replication_slot('unlisted', 'pgoutput')");
    call(&api, "POST", "/restart", &json!({}));
    rig.holds("NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'unlisted')");
    rig.alter("INSERT INTO t VALUES (2)");
    rig.share(&["--tables=t"]);
    rig.shares("t");
}
