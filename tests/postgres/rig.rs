//! Steps that the tests of both `share` and `apply` take.

use std::fs;
use std::sync::Arc;

use consortium::api::{Outcome, Wait};
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};

use super::Rig;
use super::postgres::run;

impl Rig {
    /// Starts `share` for `table` and `apply`, and waits for the copy.
    pub(crate) fn replicate(&mut self, table: &str) {
        self.share(&["--tables", table]);
        self.apply(&[]);
        self.equal(table);
    }

    /// Starts a process with the arguments that [`Rig::kill`] has returned.
    pub(crate) fn resume(&mut self, name: &str, args: &[String]) {
        self.start(name, &Vec::from_iter(args.iter().map(String::as_str)));
    }

    /// Repeats a command until it succeeds.
    pub(crate) fn succeeds(&mut self, args: &[&str]) {
        self.prints(args, "");
    }

    /// Repeats a command until it succeeds and prints `text`.
    pub(crate) fn prints(&mut self, args: &[&str], text: &str) {
        self.until(&format!("{text:?} from {args:?}"), |rig| {
            run(&mut rig.command(args)).is_ok_and(|printed| printed.contains(text))
        });
    }

    /// Waits until the health check of `member` prints `text`, whatever its exit code is.
    pub(crate) fn check_says(&mut self, member: &str, text: &str) {
        self.until(text, |rig| {
            let mut check = rig.command(&["status", "--check", "--dir", member]);
            String::from_utf8_lossy(&check.output().expect("it runs").stdout).contains(text)
        });
    }

    /// Returns the address of the API of `member`.
    pub(crate) fn url_of(&self, member: &str) -> String {
        let settings = fs::read_to_string(self.path(member).join("member.toml")).expect("a member");
        let settings: toml::Table = settings.parse().expect("valid settings");
        let address = settings["listen_api"].as_str().expect("an address");
        format!("http://{address}")
    }

    /// Signs `operation` with the identity of `member`, without the checks of the command line.
    pub(crate) fn submit_unchecked(&self, member: &str, operation: Vec<u8>) -> Outcome {
        let genesis = fs::read_to_string(self.path("genesis.json")).expect("a genesis file");
        let genesis = Genesis::from_json(&genesis).expect("a valid genesis file");
        let trust = TrustRoot::of(&genesis).expect("a trust root");
        let key = consortium_datadir::keys::identity(&self.path(member)).expect("a key");

        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let submitted = runtime.block_on(async {
            let api = Api::new(&self.url_of(member)).expect("an address");
            let transport = Arc::new(HttpTransport(vec![api]));
            let options = Options::default();
            let client = Client::new(transport, trust, &genesis.parameters, key, options);
            client.submit(operation.into(), Wait::Durable).await
        });
        let result = submitted.expect("it is submitted").result;
        result.expect("a result")
    }
}
