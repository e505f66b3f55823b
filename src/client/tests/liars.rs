//! What is told is true, though one member lies: results are bound to certificates, or f + 1 say
//! it.

use super::*;

type Lie = fn(&mut Answers);

fn change(answers: &mut Answers, change: impl Fn(&mut Submitted)) {
    for settled in &mut answers.transactions {
        if let Settled::Done(submitted) = settled {
            change(submitted);
        }
    }
}

/// Lies beside a certificate that holds.
const LIES: [(&str, Lie); 11] = [
    ("a commit that never was", |answers| {
        answers.proof = None;
        change(answers, |result| {
            result.result = Some(Outcome::new(0, b"never"))
        });
    }),
    ("a result", |answers| {
        change(answers, |result| {
            result.result = Some(Outcome::new(0, b"x"))
        });
    }),
    ("a code", |answers| {
        change(answers, |result| result.result = Some(Outcome::new(1, b"")));
    }),
    ("a height", |answers| {
        change(answers, |result| result.height = result.height.minus(1));
    }),
    ("a place in the block", |answers| {
        change(answers, |result| result.index = Some(1));
    }),
    ("a block", |answers| {
        change(answers, |result| result.block = Some(Digest::ZERO));
    }),
    ("a place that no block has", |answers| {
        change(answers, |result| result.index = Some(u32::MAX));
    }),
    ("no headers", |answers| {
        answers
            .proof
            .iter_mut()
            .for_each(|proof| proof.headers.clear());
    }),
    ("a log of its own", |answers| {
        let proof = answers.proof.iter_mut();
        proof.for_each(|proof| proof.headers[1].receipts.root = Digest::ZERO);
    }),
    ("a longer path", |answers| {
        let proof = answers.proof.iter_mut();
        proof.for_each(|proof| proof.path.push(Digest::ZERO));
    }),
    ("that another group had it", |answers| {
        answers
            .proof
            .iter_mut()
            .for_each(|proof| proof.others.push(0));
        change(answers, |result| {
            result.result = Some(Outcome::new(0, b"x"))
        });
    }),
];

#[tokio::test(start_paused = true)]
async fn one_liar_beside_a_certificate_that_holds_is_not_believed() {
    for (name, lie) in LIES {
        let world = first_differs(Acts::Lies(lie), Acts::After(5));
        let result = world.write(Wait::Durable).await;
        let result = result.unwrap_or_else(|error| panic!("{name}: {error}"));
        let truth = world.transaction_of(0, result.sequence);
        let (truth, _) = truth.expect("it was sent");
        assert_eq!(result.result, truth.result, "{name}");
        assert_eq!(
            (result.height, result.index),
            (truth.height, truth.index),
            "{name}"
        );
        assert_eq!(result.block, truth.block, "{name}");
        assert!(world.sent().len() >= 2, "{name}: another one was asked");
    }
}

#[tokio::test(start_paused = true)]
async fn where_all_lie_nothing_is_told() {
    for (name, lie) in LIES.into_iter().skip(1) {
        let client = World::new([Acts::Lies(lie); 4]).client_with_limit(1_000);
        let result = client.submit(OPERATION, Wait::Durable).await;
        assert!(result.is_err(), "{name}: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_certificate_and_one_path_prove_a_whole_group() {
    let world = World::new([Acts::After(5); 4]);
    let client = world.client(Options::grouping());
    let all = (0..300).map(|_| client.submit(OPERATION, Wait::Durable));
    for result in futures_util::future::join_all(all).await {
        assert_eq!(result.expect("proved").persistence, Wait::Durable);
    }
    assert_eq!(
        world.sent().len(),
        world.group_sizes().len(),
        "each group once"
    );
}

#[tokio::test(start_paused = true)]
async fn a_member_that_gives_no_path_is_asked_for_a_proof_and_nothing_is_sent_again() {
    let world = World::new([Acts::GivesNoPath; 4]);
    let result = world.write(Wait::Durable).await;
    assert_eq!(result.expect("it is proved").persistence, Wait::Durable);
    assert_eq!(world.sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_large_group_without_a_path_is_believed_once_f_and_one_members_say_the_same() {
    for (listed, copies) in [(4, 2), (1, 1)] {
        let mut world = World::new([Acts::GivesNoPath; 4]);
        Arc::get_mut(&mut world).expect("alone").listed = listed;
        let client = world.client(Options::grouping());
        let all = (0..40).map(|_| client.submit(OPERATION, Wait::Durable));
        let result = futures_util::future::join_all(all).await;
        assert!(result.iter().all(Result::is_ok));
        let sizes = world.sent().into_iter();
        let large = sizes.filter(|(_, bytes, _)| world.transactions(bytes).len() > 8);
        assert_eq!(large.count(), copies, "{listed} doors");
    }
}

#[tokio::test(start_paused = true)]
async fn what_another_group_executed_before_is_proved_with_that_group() {
    let secret = secret();
    for (operation, is_ours) in [(OPERATION, true), (Bytes::from_static(b"another"), false)] {
        let (_folder, keystore) = new_keystore();
        let mut world = World::new([Acts::After(5); 4]);
        let transaction = Transaction {
            sequence: sequence_of(&secret.public(), "order-17"),
            expiry: Height(77),
            operation,
        };
        let earlier = SignedGroup::sign(&world.genesis.chain(), &secret, &[transaction]);
        Arc::get_mut(&mut world).expect("alone").earlier = Some(earlier);
        let client = world.client_with_limit(1_000);
        let result = client
            .submit_named(&keystore, "order-17", OPERATION, Wait::Durable)
            .await;
        assert_eq!(result.is_ok(), is_ours, "{result:?}");
    }
}

/// A transport that knows nothing of proofs.
struct Plain(Arc<World>);

impl Transport for Plain {
    fn members_count(&self) -> usize {
        self.0.listed
    }

    fn submit(&self, member: usize, group: Bytes, wait: Wait, _: Duration) -> Asked<'_, Answers> {
        let asked = self.0.submit(member, group, wait, Duration::ZERO);
        Box::pin(async move {
            asked.await.map(|answers| Answers {
                proof: None,
                ..answers
            })
        })
    }

    fn status(&self, member: usize) -> Asked<'_, Status> {
        self.0.status(member)
    }

    fn views(&self, member: usize, from: ViewId) -> Asked<'_, Views> {
        self.0.views(member, from)
    }
}

#[tokio::test(start_paused = true)]
async fn where_nobody_can_prove_it_f_and_one_members_have_to_say_it() {
    for (acts, members) in [(Acts::GivesNoPath, 2), (Acts::Lies(LIES[0].1), 3)] {
        let world = first_differs(acts, Acts::After(5));
        let rules = TrustRoot::of(&world.genesis).expect("a view");
        let plain = Arc::new(Plain(Arc::clone(&world)));
        let parameters = &world.genesis.parameters;
        let client = Client::new(plain, rules, parameters, secret(), Options::default());
        let result = client
            .submit(OPERATION, Wait::Durable)
            .await
            .expect("they agree");
        assert_eq!(result.result, Some(Outcome::new(0, b"")));
        assert_eq!(world.sent().len(), members);
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_told_cut_is_believed_as_f_and_one_show_it() {
    static LONG: [u8; 300] = [b'a'; 300];
    let lie: Lie = |answers| {
        change(answers, |result| {
            result.result = Some(Outcome::new(7, &LONG[..256]));
        });
    };
    for (acts, shown, want) in [
        (Acts::After(5), 256, 256),
        // Two that differ have a third one asked, which proves the whole of it.
        (Acts::Lies(lie), 256, 300),
        (Acts::After(5), 300, 300),
    ] {
        let mut world = first_differs(acts, Acts::After(5));
        Arc::get_mut(&mut world).expect("alone").result = (&LONG, shown);
        let result = world.write(Wait::Executed).await;
        let result = result.expect("they agree").result.expect("a result");
        assert_eq!((result.code, result.value.len()), (0, want));
    }
}

#[tokio::test(start_paused = true)]
async fn a_proof_comes_from_another_member_where_the_first_one_hangs() {
    let world = World::new([Acts::After(5); 4]);
    let client = world.client(Options::default());
    let result = client
        .submit(OPERATION, Wait::Durable)
        .await
        .expect("proved");
    let (last, ..) = *world.sent().last().expect("it was sent");
    lock(&world.acts)[last] = Acts::Hangs;
    let (start, limit) = (Instant::now(), Duration::from_secs(9));
    let proof = client.prove(&result, Some(&world.genesis), limit).await;
    assert!(matches!(proof, Ok(Proof::Transaction(_))), "{proof:?}");
    assert!(start.elapsed() <= Duration::from_millis(200));
}

#[tokio::test(start_paused = true)]
async fn one_rejection_leaves_the_outcome_open_even_if_the_other_members_deny_access() {
    for (listed, liar) in [(4, 0), (4, 1), (4, 2), (4, 3), (2, 0), (2, 1)] {
        let mut acts = [Acts::Denies; 4];
        acts[liar] = Acts::Refuses(409, None);
        let world = World::rotated(acts, 0, |world| world.listed = listed);
        let result = world.write(Wait::Durable).await;
        let Err(ClientError::TimedOut { last, .. }) = result else {
            panic!("member {liar} of {listed}: {result:?}");
        };
        assert!(
            last.contains("refused") && last.contains("expired"),
            "{last}"
        );
        assert_eq!(world.sent().len(), listed, "no member is asked twice");
    }
}
