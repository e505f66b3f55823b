//! The baseline: the unwrapped hbbft crate, with one instance for all epochs, keys from a trusted
//! dealer, and no journal.

use std::collections::VecDeque;

use bytes::Bytes;
use consortium::blocks::codec;
use hbbft::dynamic_honey_badger::DynamicHoneyBadger;
use hbbft::honey_badger::EncryptionSchedule;
use hbbft::queueing_honey_badger::QueueingHoneyBadger;
use hbbft::sender_queue::SenderQueue;
use hbbft::{CpStep, NetworkInfo, Target};
use hbbft_rand::SeedableRng;
use hbbft_rand::rngs::StdRng;

use crate::{MEMBERS, PAYLOAD_BYTES, PAYLOADS, pack, payloads, processor_seconds};

type Stack = SenderQueue<QueueingHoneyBadger<Bytes, usize, Vec<Bytes>>>;

/// Returns the CPU seconds used if each payload is a separate hbbft transaction.
pub(crate) fn queued(batch: usize) -> f64 {
    run(batch, |payloads| payloads)
}

/// Returns the CPU seconds used if payloads are packed into the same contributions that the engine
/// gets.
pub(crate) fn packed(batch: usize) -> f64 {
    run(MEMBERS, |payloads| pack(&payloads, batch).collect())
}

fn run(batch: usize, transactions: impl Fn(Vec<Bytes>) -> Vec<Bytes>) -> f64 {
    let chance = &mut StdRng::seed_from_u64(1);
    let keys = NetworkInfo::generate_map(0..MEMBERS, chance).expect("a dealer makes keys");
    let work = Vec::from_iter((0..MEMBERS).map(payloads));
    let (mut stacks, mut links) = (Vec::new(), Links::default());
    let start = processor_seconds();
    for ((me, keys), payloads) in keys.into_iter().zip(work) {
        let dynamic = DynamicHoneyBadger::builder()
            .encryption_schedule(EncryptionSchedule::Never)
            .build(keys);
        let (queueing, proposal) = QueueingHoneyBadger::builder(dynamic)
            .batch_size(batch)
            .build_with_transactions(transactions(payloads), chance)
            .expect("a member may propose");
        let others = (0..MEMBERS).filter(|other| *other != me);
        let (stack, step) = Stack::builder(queueing, others).build(me);
        stacks.push(stack);
        links.follow(me, step.join(proposal.map(|it| it, |it| it, Into::into)));
    }
    while let Some((from, to, bytes)) = links.flying.pop_front() {
        let message = codec::decode(&bytes, usize::MAX).expect("it was encoded here");
        let step = stacks[to].handle_message(&from, message, chance);
        links.follow(to, step.expect("all members are correct"));
    }
    assert_eq!(links.ordered_bytes, MEMBERS * PAYLOADS * PAYLOAD_BYTES);
    processor_seconds() - start
}

#[derive(Default)]
struct Links {
    flying: VecDeque<(usize, usize, Bytes)>,
    ordered_bytes: usize,
}

impl Links {
    fn follow(&mut self, me: usize, step: CpStep<Stack>) {
        let ordered = step.output.iter().flat_map(|batch| batch.iter());
        self.ordered_bytes += ordered.map(Bytes::len).sum::<usize>();
        for sent in step.messages {
            let bytes = Bytes::from(codec::encode(&sent.message));
            for peer in (0..MEMBERS).filter(|peer| *peer != me) {
                if [Target::All, Target::Node(peer)].contains(&sent.target) {
                    self.flying.push_back((me, peer, bytes.clone()));
                }
            }
        }
    }
}
