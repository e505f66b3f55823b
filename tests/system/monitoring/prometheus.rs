//! Runs a real Prometheus on loopback, with the configuration and the rules that we ship.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::support::{Place, Running};

/// Returns the path of a file in `deploy/monitoring`.
pub(super) fn shipped(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    root.join("deploy/monitoring").join(name)
}

/// Returns the text of a file in `deploy/monitoring`.
pub(super) fn read_shipped(name: &str) -> String {
    fs::read_to_string(shipped(name)).expect(name)
}

/// A Prometheus that stops when it is dropped.
pub(super) struct Prometheus {
    address: String,
    _process: Running,
}

impl Prometheus {
    /// Starts to scrape the member at `target`, with the files `api.crt` and `prometheus.token` in
    /// `place`. The intervals are shortened, and the alerts that wait for a minute fire sooner.
    pub(super) fn start(place: &Place, target: &str) -> Self {
        let config = read_shipped("prometheus.yml").replace("15s", "500ms");
        let config = config.replace("ledger.alice.example:7200", target);
        place.write("prometheus.yml", config);
        let rules = read_shipped("alerts.yml").replace("for: 1m\n", "for: 500ms\n");
        place.write("alerts.yml", rules);
        let log = place.path("prometheus.log");
        let started = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"])
            .arg("--web.listen-address=127.0.0.1:0")
            .current_dir(place.path(""))
            .stderr(File::create(&log).expect("writable"))
            .spawn();
        let process = Running(started.expect("Prometheus starts"));
        let address = place.until("Prometheus is ready", || {
            let log = fs::read_to_string(&log).ok()?;
            log.find("Server is ready")?;
            let (_, rest) = log.split_once("msg=\"Listening on\" address=")?;
            Some(rest.split_once(char::is_whitespace)?.0.to_owned())
        });
        Self {
            address,
            _process: process,
        }
    }

    /// Returns the series that a PromQL expression selects now.
    pub(super) fn query(&self, expression: &str) -> Vec<Value> {
        let query = format!("query={expression}");
        let data = self.get("query", &["--data-urlencode", &query]);
        data["result"].as_array().expect("a list").clone()
    }

    /// Returns the rules, each with its health and its active alerts.
    pub(super) fn rules(&self) -> Vec<Value> {
        let rules = &self.get("rules", &[])["groups"][0]["rules"];
        rules.as_array().expect("a list").clone()
    }

    fn get(&self, route: &str, arguments: &[&str]) -> Value {
        let output = Command::new("curl")
            .args(["--silent", "--get", "--noproxy", "*"])
            .args(arguments)
            .arg(format!("http://{}/api/v1/{route}", self.address))
            .output();
        let body = output.expect("curl runs").stdout;
        let response: Value = serde_json::from_slice(&body).expect("JSON");
        assert_eq!(response["status"], "success", "{arguments:?}: {response}");
        response["data"].clone()
    }
}
