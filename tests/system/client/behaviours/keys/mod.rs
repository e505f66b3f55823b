//! Connecting with nothing but a key, the genesis file and one address.
//!
//! The drivers authenticate with their key whenever the address starts with `https`.

mod lasting;

use consortium::api::statements::{Greeting, KeyToken, Statement, Unverified};
use consortium::crypto::{Digest, SecretKey};

use crate::access::keys::{chain, command, configure, start_all, url};
use crate::client::calls::{events, put, read};
use crate::client::impostor::{CLOCK, Impostor};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};
use crate::support::Place;

#[test]
fn all_clients_behave_alike() {
    let place = found("alice,bob,carol,dave");
    let members = start_all(&place, "alice,bob,carol,dave");
    Topic::of(place, members)
        .quick_with(&["javascript"])
        .then(rows![
            a_key_has_its_scopes_at_every_member_until_it_is_revoked,
            no_token_follows_a_false_greeting,
            one_member_alone_cannot_vouch_for_the_committee,
        ])
        .without_last_member()
        .check(rows![a_key_with_a_prefix_writes_while_a_member_is_down]);
}

/// Founds a scratch pad whose members require one of its keys.
fn found(names: &str) -> Place {
    let place = Place::new();
    place.found(&["--names", names]);
    for name in names.split(',') {
        configure(&place, name, "api_ledger_keys = true");
    }
    place
}

/// Gives the client a key that `member` has named, with access to the client's own prefix.
fn sign_up(scene: &mut Scene<'_>, member: &str) {
    scene.sign_as(member);
    scene.store_key();
    let (name, prefix) = (&scene.signer, scene.key(""));
    command(
        scene.place,
        &format!("client add {name} --may read:{prefix},submit"),
        member,
    );
}

/// Returns why the client cannot read through `url`. The command line connects only when it reads.
fn failure_at(scene: &mut Scene<'_>, url: &str) -> String {
    let mut reply = scene.try_connect(&[url.to_owned()], 60);
    if reply.get("ok").is_some() {
        reply = scene.call(&read("get", &scene.key("1")));
    }
    reply["message"].as_str().expect("a failure").to_owned()
}

fn a_key_has_its_scopes_at_every_member_until_it_is_revoked(scene: &mut Scene<'_>) {
    let (place, key) = (scene.place, scene.key("1"));
    sign_up(scene, "alice");
    scene.connect_only_to(url(place, "bob"));
    scene.ok(&put(&key, "paid"));
    assert_eq!(scene.ok(&read("get", &key)), "paid");
    let written = scene.ok(&events(0, 1, &key));
    assert_eq!(written[0]["signer"], format!("alice/{}", scene.signer));
    let denied = scene.fails(&read("get", "hr/1"), "failed");
    for member in ["alice", "bob", "carol", "dave"] {
        assert!(denied.contains(&url(place, member)), "{denied}");
    }
    assert!(denied.contains("has only read:"), "{denied}");
    command(place, &format!("client revoke {}", scene.signer), "alice");
    place.until("a revoked key", || {
        let reply = scene.call(&read("get", &key));
        reply["message"].as_str()?.contains("revoked").then_some(())
    });
    let denied = failure_at(scene, &url(place, "bob"));
    assert!(denied.contains("revoked"), "{denied}");
}

/// The key may not read the rulebook, and the missing member cannot say so too.
fn a_key_with_a_prefix_writes_while_a_member_is_down(scene: &mut Scene<'_>) {
    let key = scene.key("2");
    sign_up(scene, "bob");
    scene.connect_only_to(url(scene.place, "bob"));
    scene.ok(&put(&key, r#"{"paid": true}"#));
    assert_eq!(scene.ok(&read("get", &key)), r#"{"paid": true}"#);
}

fn no_token_follows_a_false_greeting(scene: &mut Scene<'_>) {
    type Forgery = fn(Greeting, &SecretKey, &Digest) -> String;
    let forgeries: [(&str, Forgery); 4] = [
        ("another challenge", |mut greeting, key, chain| {
            greeting.nonce = Digest::ZERO;
            greeting.sign(key, chain)
        }),
        ("identity has signed", |mut greeting, key, chain| {
            greeting.certificates = vec!["AAAA".into()];
            greeting.sign(key, chain)
        }),
        ("invalid signature", |greeting, key, chain| {
            let mut text = greeting.sign(key, chain);
            text.replace_range(text.len() - 40..text.len() - 30, "AAAAAAAAAA");
            text
        }),
        ("another ledger", |greeting, key, _| {
            greeting.sign(key, &Digest::ZERO)
        }),
    ];
    for (cause, forge) in forgeries {
        let (alice, chain) = (scene.place.identity("alice"), chain(scene.place));
        let impostor = Impostor::start(move |greeting| forge(greeting, &alice, &chain));
        let failure = failure_at(scene, &impostor.url);
        assert!(failure.contains(cause), "{cause}: {failure}");
        assert_eq!(*impostor.tokens.lock().expect("a lock"), [""; 0], "{cause}");
    }
}

/// This is all that a removed member can do: sign as a member of an old view, and hide the rest.
fn one_member_alone_cannot_vouch_for_the_committee(scene: &mut Scene<'_>) {
    let chain = chain(scene.place);
    let servers = [
        (scene.place.identity("dave"), 1),
        (SecretKey::from_seed([9; 32]), 0),
    ];
    for (key, count) in servers.into_iter().take(consortium_testing::tiered(1, 2)) {
        let (aud, exp) = (key.public(), CLOCK + 900);
        let impostor = Impostor::start(move |greeting| greeting.sign(&key, &chain));
        let failure = failure_at(scene, &impostor.url);
        let expected = format!("2 of the members must confirm the committee, but {count} did");
        assert!(failure.contains(&expected), "{failure}");
        // Its token follows its own clock, and is valid nowhere else.
        let tokens = impostor.tokens.lock().expect("a lock");
        let token = Unverified::<KeyToken>::parse(&tokens[0], &chain).expect("a token");
        assert_eq!(token.claims, KeyToken::new(aud, exp));
    }
}
