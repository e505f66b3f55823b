//! The round trips of a client that is beside one member, and far from the other three.
//!
//! A request to a distant member belongs to the round after the latest one that had ended when it
//! arrived. A busy machine can only make that count too high, so a row may try again.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::calls::{create_space, read, with, write};
use crate::client::liar::Liar;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

const ROUND_TRIP: Duration = Duration::from_millis(120);
/// Longer than any client waits for one member.
const SWALLOWED_FOR: Duration = Duration::from_secs(60);
/// Far more than the distances explain, but less than Python and JavaScript wait.
const DELAYED_FOR: Duration = Duration::from_millis(1700);
const ATTEMPTS_MAX: usize = 10;
const RULEBOOK: &str = "
edition = 2

[spaces.patients]
owner = 'member-0'
writers = ['member-0']
forgettable = true
fields = { name = 'text' }
";

#[test]
#[ignore = "long: counts round trips through slow proxies"]
fn all_clients_behave_alike() {
    let topic = Topic::of_four("")
        .quick_with(&["javascript"])
        .prepare(|scene| scene.run("submit put present value"));
    let scratch_pad = topic.then(rows![
        a_write_goes_to_the_nearest_member_after_one_round,
        a_value_or_an_absence_is_read_in_one_round,
        a_near_member_that_swallows_or_delays_writes_is_left,
    ]);

    let protected = scratch_pad.then(rows![a_secret_is_written_after_few_rounds]);
    let governed = protected.prepare(|scene| {
        scene.place.write("rulebook.toml", RULEBOOK);
        scene.run("rulebook propose rulebook.toml --as member-0");
        scene.run("rulebook approve rulebook.toml --as member-1");
        scene.run("rulebook approve rulebook.toml --as member-2");
    });
    governed.check(rows![only_the_first_secret_record_waits_for_the_rulebook]);
}

#[derive(Debug, Default)]
struct Traffic {
    /// The number of consecutive round trips to distant members that have ended.
    rounds: usize,
    /// That number at the time of each submission to the near member.
    near_submissions: Vec<usize>,
    far_submissions: usize,
    /// The requests for a key's history, which is how a client lists the rulebooks.
    histories: usize,
    /// How long the near member holds a submission.
    held_for: Duration,
    is_closed: bool,
}

/// The proxies between a new client and the members.
struct Network {
    traffic: Arc<Mutex<Traffic>>,
    closing: Arc<Condvar>,
    _proxies: Vec<Liar>,
}

impl Network {
    fn connect(scene: &mut Scene<'_>, near: usize) -> Self {
        let traffic = Arc::<Mutex<Traffic>>::default();
        let closing = Arc::<Condvar>::default();
        let mut proxies = Vec::new();
        for (member, url) in scene.members.iter().enumerate() {
            let traffic = Arc::clone(&traffic);
            let closing = Arc::clone(&closing);
            let ask = move |path: &str| {
                carry(&traffic, &closing, path, member == near);
                // A relay would reach the distant members without being counted.
                path.replace("&relay=true", "")
            };
            proxies.push(Liar::new(url, ask, |_, line| line.to_owned()));
        }

        scene.connect_within(&Vec::from_iter(proxies.iter().map(Liar::url)), 60);
        Self {
            traffic,
            closing,
            _proxies: proxies,
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        lock(&self.traffic).is_closed = true;
        self.closing.notify_all();
    }
}

fn lock(traffic: &Mutex<Traffic>) -> MutexGuard<'_, Traffic> {
    traffic.lock().expect("no thread panics")
}

/// Counts one request, and holds it for its delay or until the network is closed.
fn carry(traffic: &Mutex<Traffic>, closing: &Condvar, path: &str, is_near: bool) {
    let is_submission = path.starts_with("/v1/transactions?");
    let before = lock(traffic).rounds;
    lock(traffic).histories += usize::from(path.starts_with("/v1/history?"));
    let hold = |delay| {
        drop(closing.wait_timeout_while(lock(traffic), delay, |traffic| !traffic.is_closed));
    };

    if !is_near {
        lock(traffic).far_submissions += usize::from(is_submission);
        hold(ROUND_TRIP);
        let mut traffic = lock(traffic);
        traffic.rounds = traffic.rounds.max(before + 1);
    } else if is_submission {
        lock(traffic).near_submissions.push(before);
        let held_for = lock(traffic).held_for;
        hold(held_for);
    }
}

/// Fails unless one run of `act`, which gets a new client and a new name, causes the right traffic.
#[track_caller]
fn expect(
    scene: &mut Scene<'_>,
    near: usize,
    act: impl Fn(&mut Scene<'_>, &Network, &str),
    is_right: impl Fn(&Traffic) -> bool,
) {
    let mut seen = Vec::new();
    for attempt in 0..ATTEMPTS_MAX {
        let network = Network::connect(scene, near);
        let name = scene.key(&format!("{near}-{attempt}"));
        act(scene, &network, &name);

        let traffic = lock(&network.traffic);
        if is_right(&traffic) {
            return;
        }
        seen.push(format!("{traffic:?}"));
    }
    panic!("{seen:#?}");
}

#[track_caller]
fn expect_rounds(scene: &mut Scene<'_>, near: usize, rounds: usize, call: impl Fn(&str) -> Value) {
    expect(
        scene,
        near,
        |scene, _, name| drop(scene.ok(&call(name))),
        |traffic| traffic.near_submissions == [rounds] && traffic.far_submissions == 0,
    );
}

fn a_write_goes_to_the_nearest_member_after_one_round(scene: &mut Scene<'_>) {
    expect_rounds(scene, 3, 1, |key| write("put", key, "paid"));
    expect_rounds(scene, 1, 1, |key| {
        with(write("entries.write", key, "paid"), &json!({ "id": key }))
    });
}

fn a_secret_is_written_after_few_rounds(scene: &mut Scene<'_>) {
    let owner = scene.sign_as_client_of("member-0", "owner");
    let people = format!("member-0/{}/", scene.name);
    let deals = format!("_private/{people}");
    scene.ok(&create_space(&people, &json!({ "forgettable": true })));
    scene.ok(&create_space(
        &deals,
        &json!({ "writers": [owner], "readers": [] }),
    ));

    // The second round uploads the value, which f + 1 members must hold before the submission.
    expect_rounds(scene, 2, 2, |name| {
        let put = write("put_forgettable", &format!("{people}{name}"), "Grace");
        with(put, &json!({ "id": name }))
    });

    // The readers' names are checked after the epoch. A new client, and so each command, must also
    // find the space first.
    let rounds_max = if scene.is_command_line() { 4 } else { 2 };
    let put = write("put", &format!("{deals}1"), "secret");
    expect(
        scene,
        2,
        |scene, network, _| {
            scene.ok(&put);
            let mut traffic = lock(&network.traffic);
            traffic.near_submissions = vec![traffic.rounds];
            drop(traffic);
            scene.ok(&put);
        },
        |traffic| matches!(traffic.near_submissions[..], [start, end] if end - start <= rounds_max),
    );
}

/// A client reads the spaces first, and uploads the value last. To check the record's types in
/// between, it lists the rulebooks and then reads the newest one.
fn only_the_first_secret_record_waits_for_the_rulebook(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("member-0", "owner");
    let put = |name: &str| {
        let key = format!("patients/{name}");
        let call = write("entries.write", &key, r#"{"name":"Grace"}"#);
        with(call, &json!({ "id": key }))
    };
    expect(
        scene,
        2,
        |scene, _, name| drop(scene.ok(&put(name))),
        |traffic| matches!(traffic.near_submissions[..], [rounds] if rounds <= 4),
    );

    // Each command is a new client, but a library remembers the rulebook.
    let asks_again = scene.is_command_line();
    expect(
        scene,
        1,
        |scene, network, name| {
            scene.ok(&put(name));
            lock(&network.traffic).histories = 0;
            scene.ok(&put(&format!("{name}-next")));
        },
        |traffic| (traffic.histories > 0) == asks_again,
    );
}

fn a_value_or_an_absence_is_read_in_one_round(scene: &mut Scene<'_>) {
    for (key, value) in [("present", json!("value")), ("absent", Value::Null)] {
        expect(
            scene,
            3,
            |scene, _, _| assert_eq!(scene.ok(&read("get", key)), value),
            |traffic| traffic.rounds == 1,
        );
    }
}

fn a_near_member_that_swallows_or_delays_writes_is_left(scene: &mut Scene<'_>) {
    // A command remembers nothing about the members, so only its resend is tested.
    let writes = if scene.is_command_line() { 1 } else { 2 };
    for held_for in [SWALLOWED_FOR, DELAYED_FOR] {
        expect(
            scene,
            0,
            |scene, network, key| {
                lock(&network.traffic).held_for = held_for;
                for _ in 0..writes {
                    scene.ok(&write("put", key, "paid"));
                }
            },
            |traffic| traffic.near_submissions.len() == 1,
        );
    }
}
