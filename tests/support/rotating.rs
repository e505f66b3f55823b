//! A ledger of real processes whose committee changes. It counts the acknowledged writes, so that a
//! test can check at the end that every member has all of them.

use serde_json::Value;

use crate::support::{Arguments, Place, Running};

/// The running members of a ledger, each with the name of its directory.
pub(crate) struct Ledger {
    pub(crate) place: Place,
    pub(crate) running: Vec<(String, Running)>,
    /// The number of acknowledged writes, whose keys are `k0`, `k1` and so on.
    pub(crate) written: u32,
}

impl Ledger {
    /// Starts four founders whose committee rotates every `rotation_blocks` blocks.
    pub(crate) fn start(rotation_blocks: u32) -> Self {
        Self::with_members(4, rotation_blocks)
    }

    /// Like [`Ledger::start`], with `count` founders.
    pub(crate) fn with_members(count: usize, rotation_blocks: u32) -> Self {
        let place = Place::new();
        let rotation_blocks = rotation_blocks.to_string();
        let args = [
            "--members",
            &count.to_string(),
            "--rotation-blocks",
            &rotation_blocks,
        ];
        place.found(&args);
        let names = (0..count).map(|number| format!("ledger/member-{number}"));
        let running = names
            .map(|name| (name.clone(), place.start(&name)))
            .collect();
        Self {
            place,
            running,
            written: 0,
        }
    }

    /// Returns the API addresses of the running members, separated by commas.
    pub(crate) fn apis(&self) -> String {
        let apis: Vec<String> = self
            .running
            .iter()
            .map(|(name, _)| self.api(name))
            .collect();
        apis.join(",")
    }

    pub(crate) fn api(&self, name: &str) -> String {
        self.place.url(name)
    }

    pub(crate) fn done(&self, args: &(impl Arguments + ?Sized)) -> Value {
        self.place
            .json(&[args.to_list(), vec!["--api", &self.apis()]].concat())
    }

    pub(crate) fn write(&mut self, count: u32) {
        let apis = self.apis();
        for _ in 0..count {
            let key = format!("k{}", self.written);
            self.place
                .done(&format!("submit --api {apis} put {key} value"));
            self.written += 1;
        }
    }

    /// Writes until the list of members satisfies `poll`. Waiting alone would not be enough,
    /// because the delays of membership changes are counted in blocks.
    pub(crate) fn write_until(&mut self, what: &str, poll: impl Fn(&[Value]) -> bool) {
        for _ in 0..200 {
            if poll(&self.members()) {
                return;
            }
            self.write(1);
        }
        panic!(
            "still waiting after 200 blocks for: {what}: {:#?}",
            self.members()
        );
    }

    pub(crate) fn members(&self) -> Vec<Value> {
        let list = self.done("member list");
        list["members"].as_array().expect("a list").clone()
    }

    pub(crate) fn id(&self, name: &str) -> String {
        let members = self.members();
        let found = members.iter().find(|member| member["name"] == name);
        found.expect("it is listed")["id"]
            .as_str()
            .expect("an id")
            .into()
    }

    /// Runs `ballot VERB ID` for one member after another, until the ballot passes.
    pub(crate) fn vote(&self, verb: &str, id: &str) {
        // The first member usually opened the ballot and has already voted, so start at the end.
        for (name, _) in self.running.iter().rev() {
            let response = self.done(&["ballot", verb, id, "--dir", name]);
            if response["result"] == "done" {
                return;
            }
        }
        panic!("{verb} {id} needs more votes than there are");
    }

    pub(crate) fn stop(&mut self, name: &str) -> Running {
        let at = self.running.iter().position(|(other, _)| other == name);
        self.running.remove(at.expect("the process runs")).1
    }

    /// Waits until every running member has every acknowledged write.
    pub(crate) fn settle(&self) {
        let last = format!("k{}", self.written - 1);
        for (name, _) in &self.running {
            self.place.until("a member that has everything", || {
                let got = self.place.run(&["get", &last, "--dir", name]);
                (got.stdout == b"value\n").then_some(())
            });
            // `list` reads the newest certified state, which may be older than what `get` reads.
            let entries = self.place.until("a list that has the last write", || {
                let listed = self.place.json(&format!("list k --dir {name}"));
                let entries = listed["entries"].as_array().expect("a list");
                let has_last = entries.iter().any(|entry| entry["key"] == last);
                has_last.then(|| entries.clone())
            });
            for key in (0..self.written).map(|number| format!("k{number}")) {
                let entry = entries.iter().find(|entry| entry["key"] == key);
                let value = entry.and_then(|entry| entry["value"].as_str());
                assert_eq!(value, Some("value"), "{key} at {name}");
            }
        }
    }
}

pub(crate) fn is_seated(members: &[Value], name: &str) -> bool {
    members
        .iter()
        .any(|member| member["name"] == name && member["seated"] == true)
}
