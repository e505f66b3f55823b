//! Tests of restoring, which interrupt it after every step.

use consortium_blocks::{GENESIS_VERSION, Parameters, WriteLimit};
use consortium_datadir::config::{CONFIG_FILE, Config};
use consortium_engine_client::{Api, Keystore};
use consortium_membership::register::{Act, NameRequest};
use consortium_offline::{VerifyDir, VerifyError, verify_legacy};
use consortium_testing::{LIMIT, until_async};

use super::clients::{self, List, Listed, RestoreClients};
use super::*;
use crate::client_changes::{Change, Record, UNKNOWN_HEIGHT};
use crate::client_rights::set_limit;
use crate::ledger::{self, Ledger, QUICK};
use crate::testing::{APPLICATION, TestLedger, interrupted, key};

const STEPS: [Step; 8] = [
    Step::Verify,
    Step::ReportLosses,
    Step::PrepareFounder,
    Step::DraftGenesis,
    Step::WriteState,
    Step::CopyValues,
    Step::WriteClients,
    Step::WriteGenesis,
];

fn drafted() -> State {
    let genesis = Genesis {
        version: GENESIS_VERSION,
        name: "ledger".into(),
        founded_us: 0,
        parameters: Parameters::default(),
        founders: Vec::new(),
        successor_of: None,
    };
    let draft = Restored {
        genesis,
        certified: Height(0),
        clients: Vec::new(),
        losses: Vec::new(),
    };
    State {
        has_founders: true,
        draft: Some(draft),
        ..State::default()
    }
}

#[test]
fn nothing_is_written_before_the_source_and_the_founders_are_accepted() {
    fn block(state: &mut State) {
        state.obstacle = Some(OutputError::StateExists { path: "a".into() });
    }
    fn damage(state: &mut State) {
        state.damage = Some(Damage {
            file: "log".into(),
            what: "a wrong signature".into(),
        });
    }
    type Change = fn(&mut State);

    let cases: [(usize, Change, &str); 13] = [
        (0, |_| {}, "Ok(Step(Verify"),
        (0, block, "Err(Output(StateExists"),
        (1, block, "Err(Output(StateExists"),
        (1, |state| state.is_running = true, "Err(Running"),
        (1, damage, "Err(Damaged"),
        (
            1,
            |state| state.has_founders = false,
            "Ok(Step(ReportLosses",
        ),
        (
            2,
            |state| state.has_founders = false,
            "Ok(Step(PrepareFounder",
        ),
        (2, |state| state.reuser = Some("a".into()), "Err(ReusedKey"),
        (3, |state| state.draft = None, "Ok(Step(DraftGenesis"),
        (4, |_| {}, "Ok(Step(WriteState"),
        (4, |state| state.has_state_file = true, "Ok(Step(CopyValues"),
        (7, |_| {}, "Ok(Step(WriteGenesis"),
        (8, block, "Ok(Done"),
    ];
    for (taken, change, want) in cases {
        let mut state = drafted();
        change(&mut state);
        let history = History::of(STEPS[..taken].to_vec(), Vec::new());
        let found = format!("{:?}", Restore::<!>::next_step(&state, &history));
        assert!(found.starts_with(want), "{want}: {found}");
    }
}

#[test]
fn only_damage_outside_the_forgettable_values_prevents_a_restore() {
    let damage = |file: &str| Damage {
        file: file.into(),
        what: "it is damaged".into(),
    };
    let place = Place::of(b"people/1");
    let name = Name::Value(1, consortium_crypto::Digest::ZERO);
    let value = format!("data/forgettable/{place}/{name}");
    let marker = format!("data/forgettable/{place}/2.floor");

    for (files, want) in [
        (vec![], None),
        (vec![&value[..]], None),
        (vec![&value[..], "data/log/1.log"], Some("data/log/1.log")),
        (vec![&marker[..]], Some(&marker[..])),
        (vec![&value[..]; FAULTS_MAX], Some(&value[..])),
    ] {
        let faults = Vec::from_iter(files.into_iter().map(damage));
        assert_eq!(Damage::fatal(&faults).map(|fatal| &fatal.file[..]), want);
    }
}

#[test]
fn the_only_founder_never_gets_the_files_of_another_ledger() {
    let place = tempfile::tempdir().expect("a directory");
    let real = place.path().join("real");
    fs::create_dir_all(real.join("data/log")).expect("it is new");
    fs::write(real.join("genesis.json"), "{}").expect("written");
    let new = place.path().join("new");
    fs::create_dir(&new).expect("it is new");

    for (settings, is_refused) in [
        ("name = 'alice'".to_owned(), false),
        (format!("data = {:?}", real.join("data")), true),
        (format!("genesis = {:?}", real.join("genesis.json")), true),
    ] {
        fs::write(new.join("member.toml"), &settings).expect("written");
        let checked = check_new_member(&new);
        let is_other = matches!(checked, Err(OutputError::OtherLedger { .. }));
        assert_eq!(is_other, is_refused, "{settings}");
    }
}

#[test]
fn a_client_gets_its_limit_before_its_name_and_then_leaves_the_list() {
    for (is_named, has_limit, has_name_request, want) in [
        (false, true, true, r#"SetLimit("shop")"#),
        (false, true, false, r#"SetLimit("shop")"#),
        (false, false, true, r#"Name("shop")"#),
        (false, false, false, r#"waiting: ["alice/shop"]"#),
        (true, true, true, r#"RemoveFromList("shop")"#),
    ] {
        let mut progress = clients::Outcome::default();
        if is_named {
            progress.keys.insert("shop".into(), key(1).public());
        }
        let state = clients::State {
            member: "alice".into(),
            listed: vec![Listed {
                name: "shop".into(),
                is_revoked: false,
                has_limit,
                has_name_request,
            }],
            progress,
        };

        let history = History::of(Vec::new(), Vec::new());
        let found = format!("{:?}", RestoreClients::next_step(&state, &history));
        assert!(found.contains(want), "{want}: {found}");
    }
}

#[tokio::test]
async fn an_interrupted_restore_and_the_return_of_its_clients_are_finished() {
    let mut members = TestLedger::start(APPLICATION, 1).await;
    let old_dir = &members.dir(0);
    let old = members.connect();
    let chain = old.chain().await.expect("a genesis file");
    let member = &old.signers().await.expect("a list").signers[0].name;
    let identity = &keys::identity(old_dir).expect("its key");

    let limited = set_limit(&old, identity, "near", Some(WriteLimit::READ_ONLY));
    limited.await.expect("a limit");
    for (name, secret) in [
        ("near", key(1)),
        ("remote", key(2)),
        ("revoked", key(3)),
        ("swapped", key(4)),
    ] {
        let act = Act::ListClient(
            name.into(),
            NameRequest::make(&chain, member, name, &secret),
        );
        let named = old.submit(identity.clone(), act.to_bytes().into()).await;
        assert_eq!(named.expect("a result").result.expect("durable").code, 0);
    }
    members.stop_member(old_dir);

    // The founder has only its saved identity.
    let dir = &members.path("successor");
    let out = &dir.join("genesis.json");
    fs::create_dir(dir).expect("it is new");
    let saved = fs::copy(
        old_dir.join(keys::IDENTITY_FILE),
        dir.join(keys::IDENTITY_FILE),
    );
    saved.expect("a copy");

    let verify = || -> Result<_, VerifyError> {
        let (verdict, legacy) = verify_legacy(VerifyDir {
            dir: old_dir.clone(),
            genesis: old.genesis.clone().expect("a genesis file"),
            progress: &mut |_, _| {},
        })?;
        assert!(verdict.ok, "{verdict:?}");
        Ok((legacy, Vec::new()))
    };
    let fresh = async |_: &[Step]| {
        assert!(!out.exists());
        let request = Request {
            source: Source::Member(old_dir),
            founders: Founders::Sole(dir),
            name: "successor",
            out,
            allows_missing_values: false,
            show: |bytes| bytes.escape_ascii().to_string(),
            find_losses: None,
        };
        Restore::new(request, &verify)
    };
    let transcript = interrupted(fresh, |step| *step != Step::WriteGenesis).await;
    assert_eq!(transcript.steps, STEPS);
    assert!(!transcript.repeated.contains(&Step::WriteState));
    let restored = transcript.result.expect("a successor");
    assert_eq!(&restored.genesis.founders[0].name, member);

    // The finished state belongs to a ledger, so no other restore may take it.
    let other = check_unused(&out.with_extension("other"));
    assert!(matches!(other, Err(OutputError::StateExists { .. })));

    // A new member requires a credential, which the test ledger's connections lack.
    let mut config = Config::load(dir).expect("its settings");
    assert!(config.api_ledger_keys);
    config.api_ledger_keys = false;
    fs::write(dir.join(CONFIG_FILE), config.to_toml()).expect("it is written");

    // The restored state already has what was done to "near", which has its name again in it.
    let keystore = Keystore::at(members.path("home"));
    let last = restored.genesis.successor_of.expect("a predecessor").height;
    for (name, change, height) in [
        ("near", Change::Revoked(key(1).public()), last),
        ("near", Change::Withdrawn("audit".into()), last.next()),
        ("near", Change::Withdrawn("print".into()), last.next()),
        ("near", Change::Granted("print".into()), last.next()),
        ("revoked", Change::Revoked(key(3).public()), last.next()),
        ("swapped", Change::Replaced(key(4).public()), UNKNOWN_HEIGHT),
    ] {
        let client = format!("{member}/{name}");
        let record = Record {
            client,
            change,
            height,
        };
        record.save(&keystore, &chain).expect("it is written");
    }

    members.start_member(dir);
    let address = config.listen_api;
    let api = Api::new(&format!("http://{address}")).expect("an address");
    until_async("a successor that is ready", async || {
        api.health(QUICK).await.ok()?.ready.then_some(())
    })
    .await;
    let origin = ledger::Origin::Listed { has_tls: false };
    let successor = Ledger::new(vec![api], origin, Some(restored.genesis), LIMIT);

    let fresh = async |_: &[clients::Step]| {
        let local = |file: &str, secret| crate::home::LocalKey {
            file: file.into(),
            secret,
        };
        let request = clients::Request {
            member,
            identity,
            keystore: Some(&keystore),
            local: vec![
                local("near", key(1)),
                local("revoked-remote", key(2)),
                local("third", key(3)),
                local("fourth", key(4)),
            ],
            name_requests: Vec::new(),
            scoped: Vec::new(),
        };
        let list = List::read(dir).expect("a list");
        let procedure = RestoreClients::new(&successor, list, request).await;
        procedure.expect("a valid request")
    };
    let transcript = interrupted(fresh, |_| true).await;
    let steps = [
        clients::Step::SetLimit("near".into()),
        clients::Step::Name("near".into()),
        clients::Step::RemoveFromList("near".into()),
    ];
    assert_eq!(transcript.steps, steps);
    let outcome = transcript.result.expect("an outcome");
    assert_eq!(outcome.keys, [("near".into(), key(1).public())].into());
    let waiting = [format!("{member}/remote"), format!("{member}/swapped")];
    assert_eq!(outcome.waiting, waiting);
    assert_eq!(outcome.revoked, [format!("{member}/revoked")]);
    assert_eq!(outcome.withdrawn, [("near".to_owned(), "audit".to_owned())]);
}

#[test]
fn installing_a_successor_keeps_the_files_that_are_in_the_way() {
    let place = tempfile::tempdir().expect("a directory");
    let path = |name: &str| place.path().join(name);
    fs::create_dir(path("new")).expect("it is new");
    for (name, text) in [
        ("next.json", "genesis"),
        ("next.state", "the same"),
        ("next.clients", "later"),
        ("new/genesis.state", "the same"),
        ("new/genesis.clients", "earlier"),
    ] {
        fs::write(path(name), text).expect("written");
    }

    member_dir::install_genesis(&path("new"), Some(&path("next.json"))).expect("installed");
    for (name, want) in [
        ("new/genesis.clients", Some("later")),
        ("new/genesis.clients.replaced-1", Some("earlier")),
        ("new/genesis.state", Some("the same")),
        ("new/genesis.state.replaced-1", None),
    ] {
        assert_eq!(fs::read_to_string(path(name)).ok().as_deref(), want);
    }
}
