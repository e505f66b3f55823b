//! Companies without a member take part through the members of others.

use std::collections::BTreeSet;
use std::process::Stdio;

use consortium::api::Wait;
use consortium::membership::register::{Act, PartnerAct};
use consortium_admin::ports;
use consortium_crypto::SecretKey;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::world::{Caller, World, problem, put, set, text};
use crate::support::{Running, apis, assert_error, code, connect, err};

const FOUNDERS: [&str; 4] = ["alice", "bob", "carol", "dave"];
const PARTNERS: u8 = 40;

const RULEBOOK: &str = r#"
edition = 2
partners = true
groups.founders = ["alice", "bob", "carol", "dave"]

[spaces.receipts]
owner = "alice"
writers = ["sender", "carrier"]
fields.sender = { type = "founders", fixed = true }
fields.carrier = { type = "member", fixed = true }
fields.received = "boolean"
fields.price = { type = "integer", readers = ["sender", "carrier"] }
fields.driver = { type = "text", optional = true, erasable = true, readers = ["sender", "carrier"] }
rules."the carrier signs" = '!received || signed(carrier)'
actions.sign = { by = ["carrier"], when = "!received", sets = { received = true } }

[spaces.disputes]
owner = "alice"
writers = ["founders"]
fields = { carrier = "member", witness = "text", settled = "boolean" }
rules."both settle" = '!settled || signed(carrier + "/desk") && signed(witness)'
actions.settle = { by = ["alice"], when = "!settled", sets = { settled = true } }
"#;

impl World {
    fn json(&self, company: &str, line: &str) -> Value {
        serde_json::from_str(&self.run(company, &format!("{line} -o json"))).unwrap()
    }

    #[track_caller]
    fn fails(&self, company: &str, line: &str, expected: &str) {
        let output = self.command(company, line).output().unwrap();
        assert_ne!(code(&output), 0, "{line}");
        assert_error(&err(&output), expected);
    }

    /// Creates a key for the partner `name` on the `machine`, and returns what the command prints.
    fn apply(&self, machine: &str, name: &str) -> Value {
        let urls = self.place.urls().join(",");
        let options = format!("--dir {machine}/partner --genesis ledger/genesis.json --api {urls}");
        self.json(
            machine,
            &format!("member join --partner --name {name} {options}"),
        )
    }

    /// Admits a partner with the commands of the manual, and returns its key.
    fn admit(&self, name: &str, sponsor: &str) -> String {
        let key = text(&self.apply(name, name)["key"]).to_owned();
        let invite = format!("member invite {key} --name {name} --partner");
        self.run(sponsor, &format!("{invite} --dir ledger/{sponsor}"));
        self.run(name, "member join --partner");
        key
    }

    /// Admits every fourth of the remaining partners as the founder `index`, without starting any
    /// process. They join one after another, because a busy machine cannot answer dozens of new
    /// clients within the short timeout of their first request.
    async fn admit_directly(&self, index: usize) {
        let genesis = self.place.genesis();
        let members = apis(&self.place.urls());
        let client_of = |key: SecretKey| connect(&genesis, members.clone(), key);

        let sponsor = client_of(self.place.identity(FOUNDERS[index]));
        for number in (2..PARTNERS).skip(index).step_by(FOUNDERS.len()) {
            let secret = SecretKey::from_seed([number; 32]);
            let name = format!("h{number:02}");
            let invitation = PartnerAct::Invite {
                name: name.clone(),
                key: secret.public(),
                sponsor: FOUNDERS[index].into(),
            };

            let partner = client_of(secret);
            for (client, act) in [
                (&sponsor, invitation),
                (&partner, PartnerAct::Join { name }),
            ] {
                let submitted = client.submit(Act::Partner(act).to_bytes().into(), Wait::Durable);
                assert_eq!(submitted.await.unwrap().result.unwrap().code, 0);
            }
        }
    }

    fn partner(&self, name: &str) -> Value {
        let mut list = self.json("alice", "member list");
        let mut partners = list["partners"].as_array_mut().unwrap().iter_mut();
        let found = partners.find(|partner| partner["name"] == name);
        found.map_or(Value::Null, Value::take)
    }

    /// Returns the price in the receipt of `carrier`, as the company `reader` sees it on `machine`.
    fn price(&self, machine: &str, reader: &str, carrier: &str) -> Value {
        let record = self.run(machine, &format!("get receipts/{carrier} --as {reader}"));
        serde_json::from_str::<Value>(&record).unwrap()["price"].take()
    }
}

fn receipt(sender: &str, carrier: &str, price: u32) -> Value {
    let fields = json!({"sender": sender, "carrier": carrier, "received": false, "price": price});
    put("receipts", carrier, 0, fields)
}

#[tokio::test]
async fn one_of_forty_partners_signs_a_receipt_at_its_desk_and_reads_only_its_own_price() {
    let world = World::of(&FOUNDERS.join(","));
    world.place.write("rulebook.toml", RULEBOOK);
    for founder in FOUNDERS {
        world.run(
            founder,
            &format!("rulebook propose rulebook.toml --as {founder}"),
        );
    }

    // The partners come after the rulebook, and each needs only its sponsor.
    world.admit("h00", "alice");
    let other_key = world.admit("h01", "bob");
    join_all((0..FOUNDERS.len()).map(|index| world.admit_directly(index))).await;
    let list = world.json("alice", "member list");
    assert_eq!(
        list["partners"].as_array().unwrap().len(),
        usize::from(PARTNERS)
    );
    assert_eq!(list["voters"], 4);
    assert_eq!(list["votes_needed"], 3);

    let founders_desk = world.desk("alice", "");
    let own_desk = world.desk("h00", "");
    let founder = founders_desk.program("erp --write * --approve *");
    let haulier = own_desk.person("Driver --group approvers").await;

    for (carrier, price) in [("h00", 350), ("h01", 410)] {
        let written = founder.write(&[receipt("alice", carrier, price)]).await;
        written.unwrap();
    }
    let signing = [set("receipts", &["h00"], json!({"received": true}))];
    let forged = founder.write(&signing).await.unwrap_err();
    assert_eq!(forged["partners"], json!(["h00"]), "{forged}");

    // Its inbox has only its own receipt.
    let inbox = haulier
        .until("/v1/inbox", "/items/0/key", "h00".into())
        .await;
    assert_eq!(inbox["items"].as_array().unwrap().len(), 1);
    let sign = json!({"key": "h00", "version": 1});
    let signed = haulier
        .post("/v1/spaces/receipts/actions/sign", &sign)
        .await;
    signed.unwrap();

    let receipts = "/v1/spaces/receipts/records";
    let list = haulier
        .until(receipts, "/records/0/fields/received", true.into())
        .await;
    let [own, other] = [&list["records"][0], &list["records"][1]];
    assert_eq!(own["signers"][0]["name"], "h00/desk");
    assert_eq!(text(&own["fields"]["price"]), "350");
    assert_eq!(other["fields"]["carrier"], "h01");
    assert_eq!(other["fields"].get("price"), None);
    assert_eq!(world.price("bob", "bob", "h01"), Value::Null);

    a_field_takes_only_its_companies(&founder, &haulier).await;
    a_desk_asks_the_client_and_the_key_that_a_rule_names(&world, &founder, &other_key).await;
    partners_are_neither_monitored_nor_asked(&world);
    a_partner_changes_its_sponsor(&world);
    only_the_partner_or_a_ballot_replaces_its_key(&world);
    a_partner_starts_a_member(&world);
}

async fn a_field_takes_only_its_companies(founder: &Caller, haulier: &Caller) {
    let dispute = |carrier| {
        let fields = json!({"carrier": carrier, "witness": "", "settled": false});
        [put("disputes", carrier, 0, fields)]
    };
    founder.write(&dispute("h39")).await.unwrap();
    assert_eq!(problem(founder.write(&dispute("h40")).await), "rule");

    // The group keeps the partners out of the founders' space, and out of their field.
    haulier.write(&dispute("h00")).await.unwrap_err();
    let refused = haulier
        .write(&[receipt("h00", "h02", 1)])
        .await
        .unwrap_err();
    assert!(text(&refused["message"]).contains("sender"), "{refused}");
}

async fn a_desk_asks_the_client_and_the_key_that_a_rule_names(
    world: &World,
    founder: &Caller,
    witness: &str,
) {
    let fields = json!({"carrier": "h00", "witness": witness, "settled": false});
    let written = founder.write(&[put("disputes", "1", 0, fields)]).await;
    written.unwrap();

    let settle = json!({"key": "1", "version": 1});
    let proposed = founder.post("/v1/spaces/disputes/actions/settle", &settle);
    let proposed = proposed.await.unwrap();
    let id = text(&proposed["id"]);
    let path = format!("/v1/agreements/{id}");
    let parties = json!([{"name": "h00/desk"}, {"name": "h01"}]);
    assert_eq!(founder.get(&path).await.unwrap()["parties"], parties);

    world.run("h00", &format!("agreement accept {id} --key desk"));
    world.run("h01", &format!("agreement accept {id} --as h01"));
    founder.until(&path, "/state", "executed".into()).await;
}

fn partners_are_neither_monitored_nor_asked(world: &World) {
    let status = world.json("alice", "status");
    assert_eq!(status["members"].as_array().unwrap().len(), FOUNDERS.len());

    let revised = RULEBOOK.replace("partners = true", "partners = true\ntitle = 'Pool'");
    world.place.write("rulebook.toml", revised);
    world.run("alice", "rulebook propose rulebook.toml --as alice");
    assert!(world.run("bob", "member pending bob").contains("rulebook"));
    assert!(!world.run("h00", "member pending h00").contains("rulebook"));

    for founder in ["bob", "carol"] {
        world.run(
            founder,
            &format!("rulebook approve rulebook.toml --as {founder}"),
        );
    }
    assert!(
        !world
            .run("dave", "member pending dave")
            .contains("rulebook")
    );
}

fn a_partner_changes_its_sponsor(world: &World) {
    let sign = "submit set receipts/h01 received:=true --as h01";
    let propose = "agreement propose --as h01 --with alice set receipts/h01 received:=true";
    let offer = world.run("h01", propose);
    let trip = r#"{"sender":"alice","carrier":"h01","received":false,"price":1,"driver":"Ada"}"#;
    world.run("alice", &format!("submit put receipts/2 {trip} --as alice"));
    world.run("bob", "member suspend h01 --dir ledger/bob");
    world.fails("h01", sign, "no_sponsor");

    // It cannot erase either, but learns who can.
    world.fails("h01", "forget receipts/2 --as h01", "no_sponsor: --vote");
    world.run("alice", "forget receipts/2 --as alice");

    // A suspension must not hold the partner to its offer.
    world.run(
        "h01",
        &format!("agreement reject {} --as h01", offer.trim()),
    );

    let change = "member sponsor h01 carol";
    world.fails(
        "carol",
        &format!("{change} --dir ledger/carol"),
        "not_invited",
    );
    world.run("h01", change);
    world.run("carol", &format!("{change} --dir ledger/carol"));
    assert_eq!(world.partner("h01")["sponsor"], "carol");
    world.run("h01", sign);
}

fn only_the_partner_or_a_ballot_replaces_its_key(world: &World) {
    let first_key = world.partner("h01")["key"].take();
    world.run("h01", "member identity");
    let second_key = world.partner("h01")["key"].take();
    assert_ne!(first_key, second_key);
    assert_eq!(world.price("h01", "h01", "h01"), 410);

    let applicant = world.apply("phone", "h01");
    let replace = format!("member replace h01 {}", text(&applicant["consent"]));
    world.run("carol", &format!("{replace} --dir ledger/carol"));
    assert_eq!(world.partner("h01")["key"], second_key);
    for founder in ["alice", "bob"] {
        world.run(founder, &format!("{replace} --dir ledger/{founder}"));
    }
    assert_eq!(world.partner("h01")["key"], applicant["key"]);

    world.run("phone", "member join --partner");
    let key = text(&applicant["key"]);
    world.run("alice", &format!("client accept h01 {key} --as alice"));
    assert_eq!(world.price("phone", "h01", "h01"), 410);
}

fn a_partner_starts_a_member(world: &World) {
    let key = world.partner("h00")["key"].take();
    world.run("alice", &format!("member invite {} --name h00", text(&key)));

    let (address, _) = ports::free_pairs(1, &BTreeSet::new()).unwrap()[0];
    world.run("h00", &format!("member join --address {address}"));
    let mut start = world.command("h00", "start");
    let _member = Running(start.stderr(Stdio::null()).spawn().unwrap());

    world.place.until("the fifth vote", || {
        (world.json("alice", "member list")["voters"] == 5).then_some(())
    });
    assert_eq!(world.partner("h00"), Value::Null);
}
