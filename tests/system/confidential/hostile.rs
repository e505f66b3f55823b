//! Changing readers, and what lying members and hostile writers can do to a confidential space.

use std::collections::BTreeMap;

use consortium::api::Wait;
use consortium::application::kv;
use consortium::application::records::{Operation, ReaderChange, Transaction};
use consortium::blocks::{SignedGroup, codec};
use consortium::client::confidential::{Header, Keyring};
use consortium::client::{Bytes, ClientError};
use tokio::runtime::Runtime;

use super::*;
use crate::client::liar::without_challenge;

impl Ledger {
    /// Returns the operations that were sent through `front` since the last call.
    fn sent_through(&self, front: &Front) -> Vec<Bytes> {
        let bounds = self.place.genesis().parameters.bounds();
        let groups = front.submitted().into_iter().flat_map(|body| {
            let group: SignedGroup = codec::decode(&body, body.len()).expect("a signed group");
            group.transactions(&bounds).expect("transactions")
        });
        groups.map(|transaction| transaction.operation).collect()
    }

    /// Returns the epoch of each put that was sent through `front` since the last call.
    fn epochs_through(&self, front: &Front) -> Vec<u32> {
        let epoch = |bytes: Bytes| match kv::Operation::from_bytes(&bytes) {
            Ok(kv::Operation::Put { value, .. }) => {
                Some(Header::read(value).expect("sealed").epoch)
            }
            _ => None,
        };
        let sent = self.sent_through(front);
        sent.into_iter().filter_map(epoch).collect()
    }

    fn reader_changes(&self, front: &Front) -> Vec<(usize, ReaderChange)> {
        let decode = |bytes: Bytes| match Operation::from_bytes(&bytes) {
            Ok(Operation::ChangeReaders(_, change)) => Some((bytes.len(), change)),
            _ => None,
        };
        self.sent_through(front)
            .into_iter()
            .filter_map(decode)
            .collect()
    }
}

#[test]
fn readers_change_safely_although_members_lie_and_a_writer_is_hostile() {
    let (four, runtime) = (Ledger::start(FOUR), Runtime::new().expect("a runtime"));
    let shell = four.shell();
    shell.done(&format!(
        "space create {DEALS} --readers bob --writers alice,bob --as alice"
    ));
    shell.done(&format!("submit --as alice put {DEAL} first"));
    adding_a_reader_sends_the_same_bytes_whatever_the_space_holds(&four);
    an_envelope_that_does_not_open_names_its_signer_and_stops_no_list(&four, &runtime);
    a_writer_seals_again_after_a_new_epoch_and_the_new_reader_lacks_the_past(&four, &runtime);
    a_lying_member_cannot_make_a_writer_use_an_old_epoch(&four);
    a_lying_member_cannot_make_an_owner_grant_to_a_wrong_key(&four);
    a_replaced_key_stops_writers_until_they_trust_it(&four);
    runtime.block_on(names::a_key_that_only_looks_like_a_hidden_name_is_reported(
        &four,
    ));
    erasing::erasure_reaches_proposals_a_stopped_member_and_its_old_data(&four);
    SoleLiar::start().cannot_make_a_writer_use_an_old_epoch();
}

/// The member of a ledger that tolerates no fault, which has kept the answers of the first epoch.
struct SoleLiar {
    ledger: Ledger,
    front: Front,
}

impl SoleLiar {
    fn start() -> Self {
        let ledger = Ledger::start("--names alice");
        let (shell, front) = (ledger.shell(), Front::new(&ledger.api("alice")));
        shell.done(&format!(
            "space create {DEALS} --readers alice --writers alice --as alice"
        ));
        let mut first = BTreeMap::new();
        front.rewrite(move |path, text| {
            first.entry(without_challenge(path)).or_insert(text).clone()
        });
        let get = format!("get {DEAL} --as alice");
        ledger.through(&[&front]).run(&get, "");
        assert!(contains(&front.traffic(), "/v1/confidential"));
        shell.done(&format!("space change {DEALS} --new-epoch --as alice"));
        fs::remove_dir_all(ledger.place.path("home/confidential")).expect("the pins");
        Self { ledger, front }
    }

    fn cannot_make_a_writer_use_an_old_epoch(&self) {
        let put = format!("submit --as alice put {DEAL} x");
        let (code, _, said) = self.ledger.through(&[&self.front]).run(&put, "");
        assert!(code == 3 && said.contains("not_current"), "{said}");
        assert!(self.ledger.epochs_through(&self.front).is_empty());
    }
}

fn adding_a_reader_sends_the_same_bytes_whatever_the_space_holds(four: &Ledger) {
    let front = Front::new(&four.api("alice"));
    let (shell, full) = (four.through(&[&front]), "_private/alice/plenty");
    shell.done(&format!(
        "space create {full} --readers bob --writers alice --as alice"
    ));
    let lines = String::from_iter((0..200).map(|it| format!("put {full}{it} {it:0100}\n")));
    assert_eq!(shell.run("submit --as alice -", &lines).0, 0);
    let sizes = [DEALS, full].map(|prefix| {
        shell.done(&format!(
            "space change {prefix} --add-readers carol --as alice"
        ));
        Vec::from_iter(four.reader_changes(&front).iter().map(|(size, _)| *size))
    });
    assert!(sizes[0].len() == 2 && sizes[0] == sizes[1], "{sizes:?}");
    assert_eq!(
        shell.done(&format!("get {full}199 --as carol")),
        format!("{:0100}\n", 199)
    );
}

fn an_envelope_that_does_not_open_names_its_signer_and_stops_no_list(four: &Ledger, on: &Runtime) {
    let (shell, bad) = (four.shell(), format!("{DEALS}10"));
    on.block_on(async {
        let (bob, key) = (four.place.client_of("bob"), bad.as_bytes());
        let plain = Transaction::default().put(bad.clone(), "plain");
        let bytes = Operation::Transact(plain.clone())
            .to_bytes()
            .expect("short");
        let mut refused = vec![bob.submit(bytes.into(), Wait::Durable).await];
        refused.push(bob.transact(plain).await);
        // A copy of alice's envelope has the right form, but is bound to its key and signer.
        let copy = bob.get(DEAL.as_bytes()).await.expect("a proof").value;
        let value = &copy.expect("an envelope");
        refused.push(bob.put(key, value).await);
        for result in refused {
            assert!(
                matches!(result, Err(ClientError::Refused { .. })),
                "{result:?}"
            );
        }
        let put = kv::Operation::Put { key, value }.to_bytes().expect("short");
        let submitted = bob.submit(put.into(), Wait::Durable).await;
        assert_eq!(
            submitted.expect("a result").result.map(|it| it.code),
            Some(0)
        );
    });
    let why = format!("what bob wrote to {bad} does not open");
    shell.fails(
        &format!("get {bad} --as alice"),
        &format!("cannot_decrypt: {why}"),
    );
    for line in [format!("list {DEALS}"), format!("tail --prefix {DEALS}")] {
        let (code, printed, said) = shell.run(&format!("{line} --as alice"), "");
        assert!(
            code == 0 && printed.contains("first") && said.contains(&why),
            "{printed}{said}"
        );
    }
    let listed = shell.json(&format!("list {DEALS} --as alice --partial"));
    assert_eq!(listed["unreadable"][0]["signer"], "bob");
}

fn a_writer_seals_again_after_a_new_epoch_and_the_new_reader_lacks_the_past(
    four: &Ledger,
    on: &Runtime,
) {
    let (shell, key) = (four.shell(), format!("{DEALS}18"));
    let keyring = on.block_on(async { Keyring::new(&four.place.client_of("bob"), None) });
    shell.done("reading-key announce --as dave");
    assert_eq!(shell.json("reading-key replace --as bob")["generation"], 1);
    let named = format!("submit --as bob put {DEALS}19 once --id before");
    let before = shell.json(&named);
    let sealer = on.block_on(keyring.sealer(key.as_bytes()));
    assert_eq!(sealer.expect("bob is a reader").epoch(), 1);
    shell.done(&format!(
        "space change {DEALS} --add-readers dave --from-now --as alice"
    ));
    let submitted = on.block_on(keyring.put(key.as_bytes(), b"second"));
    assert_eq!(
        submitted.expect("a result").result.map(|it| it.code),
        Some(0)
    );
    assert_eq!(shell.json(&named)["height"], before["height"]);

    assert_eq!(shell.done(&format!("get {key} --as dave")), "second\n");
    shell.fails(
        &format!("get {DEAL} --as dave"),
        "no_grant: no grant for epoch 1",
    );
    let past = on.block_on(keyring.get(DEAL.as_bytes())).expect("it opens");
    assert_eq!(past.and_then(|it| it.value), Some("first".into()));
    shell.done(&format!(
        "space change {DEALS} --add-readers dave --as alice"
    ));
    assert_eq!(shell.done(&format!("get {DEAL} --as dave")), "first\n");
}

fn a_lying_member_cannot_make_a_writer_use_an_old_epoch(four: &Ledger) {
    let [liar, one, two] = ["carol", "alice", "bob"].map(|name| Front::new(&four.api(name)));
    // The liar repeats its first answer to each query about the space, with a valid proof. It must
    // not lag yet, or the first write would never succeed.
    four.place.agree("--dir ledger", 4);
    let mut first = BTreeMap::new();
    liar.rewrite(move |path, text| {
        if !path.starts_with("/v1/confidential") {
            return text;
        }
        first.entry(without_challenge(path)).or_insert(text).clone()
    });
    let put = format!("submit --as bob put {DEAL} third");
    four.through(&[&liar])
        .done(&format!("submit --as bob put {DEALS}20 x"));
    let shell = four.shell();
    shell.done(&format!(
        "space change {DEALS} --remove-readers carol --as alice"
    ));
    liar.submitted();

    // A writer that has seen the new epoch never goes back, even if it can reach only the liar. It
    // either gives up or gets a true answer to another query, so only what it sends is judged.
    let alone = four.through(&[&liar]);
    alone.run(&format!("{put} --timeout 2"), "");
    // A writer that remembers nothing is saved by any other member.
    fs::remove_dir_all(four.place.path("home/confidential")).expect("the pins");
    four.place.agree("--dir ledger", 4);
    four.through(&[&liar, &one, &two]).done(&put);
    let epochs = [&liar, &one, &two].map(|it| four.epochs_through(it));
    let epochs = epochs.concat();
    assert!(
        !epochs.is_empty() && epochs.iter().all(|it| *it == 3),
        "{epochs:?}"
    );
    shell.fails(
        &format!("get {DEAL} --as carol"),
        "not_a_reader: carol is not a reader",
    );
    assert_eq!(shell.done(&format!("get {DEALS}20 --as carol")), "x\n");
}

/// Gives bob's client key `key` the name bob/shop, but no reading key.
fn name_shop(shell: &Shell<'_>, key: &str) {
    let printed = shell.json(&format!("client consent bob/shop {key}"));
    shell.place.done(&[
        "client",
        "add",
        "shop",
        printed["consent"].as_str().expect("a consent"),
        "--dir",
        "ledger/bob",
    ]);
}

fn a_lying_member_cannot_make_an_owner_grant_to_a_wrong_key(four: &Ledger) {
    let (shell, liar) = (four.shell(), Front::new(&four.api("carol")));
    let add = format!("space change {DEALS} --add-readers bob/shop --as alice");
    shell.fails(&add, "unknown_name");
    name_shop(&shell, "shop");
    four.place.agree("--dir ledger", 4);
    shell.fails(&add, "no_reading_key: reading-key announce --key NAME");
    shell.done("reading-key announce --key shop");
    // The liar claims that its own key, which has a reading key, is that of bob/shop.
    let own_key = four.place.identity("carol").public();
    liar.rewrite(move |path, text| {
        if !path.starts_with("/v1/signers") {
            return text;
        }
        let mut list: Value = serde_json::from_str(&text).unwrap();
        for signer in list["signers"].as_array_mut().unwrap() {
            if signer["name"] == "bob/shop" {
                signer["key"] = own_key.to_string().into();
            }
        }
        list.to_string()
    });
    four.through(&[&liar])
        .fails(&add, "confidential: does not have the name bob/shop");
    let changes = four.reader_changes(&liar);
    assert!(
        matches!(&changes[..], [(_, it)] if it.grants.is_empty()),
        "{changes:?}"
    );
    shell.done(&add);
    assert_eq!(shell.done(&format!("get {DEAL} --key shop")), "third\n");
}

fn a_replaced_key_stops_writers_until_they_trust_it(four: &Ledger) {
    let (shell, place) = (four.shell(), &four.place);
    let put = format!("submit --as bob put {DEAL} fourth");
    place.done("client revoke shop --dir ledger/bob");
    name_shop(&shell, "renewed");
    shell.done("reading-key announce --key renewed");
    shell.fails(&put, "reader_revoked");
    // The owner works on another machine, so the writer's pins stay as they are.
    let (pins, kept) = (place.path("home/confidential"), place.path("pins"));
    fs::rename(&pins, &kept).expect("the pins");
    let replace = "--remove-readers bob/shop --add-readers bob/shop";
    shell.done(&format!("space change {DEALS} {replace} --as alice"));
    fs::remove_dir_all(&pins).expect("the owner's pins");
    fs::rename(&kept, &pins).expect("the pins");
    shell.fails(&put, "readers_changed: the reader bob/shop now has the key");
    shell.done(&format!("space trust {DEALS}"));
    shell.done(&put);
    assert_eq!(shell.done(&format!("get {DEAL} --key renewed")), "fourth\n");
    shell.fails(
        &format!("get {DEAL} --key shop"),
        "not_a_reader: shop is not a reader",
    );
}
