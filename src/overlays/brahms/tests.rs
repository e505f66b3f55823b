//! One member of Brahms: which pushes count, when the view is renewed, what the sketch keeps.

use consortium_machine::Time;

use super::*;
use crate::plumtree::tests::{id, post};

const MEMBERS: usize = 30;
const ROUND: u64 = 100;

/// Member 0 in [`ROUND`] with a view of members 1 to 10, four of which come from pushes.
fn member() -> (Brahms, Post) {
    let mut post = post(MEMBERS);
    post.now = Time(ROUND * post.period.0);
    let brahms = Brahms {
        fixed_size: 10,
        size: 10,
        view: (1..=10).map(id).collect(),
        ..Brahms::new(Ranker([1; 16]))
    };
    (brahms, post)
}

/// Who holds the ticket of that number for member 0.
fn holder(round: u64, number: u64, post: &Post) -> MemberId {
    let holds = |from: &MemberId| ticket(from, round, number, post) == Some(id(0));
    let holders: Vec<_> = (0..MEMBERS).map(id).filter(holds).collect();
    assert_eq!(holders.len(), 1, "everybody gets as many as it sends");
    holders[0]
}

#[test]
fn a_push_counts_once_and_only_with_a_ticket_of_these_rounds() {
    let (mut brahms, mut post) = member();
    for (round, number) in [
        (ROUND, 4),
        (ROUND - 3, 0),
        (ROUND + 3, 0),
        (u64::MAX, u64::MAX),
    ] {
        brahms.pushed(holder(round, number, &post), round, number, &mut post);
    }
    assert_eq!((brahms.unproved, brahms.pushes.len()), (4, 0));
    for from in (1..MEMBERS).chain(1..MEMBERS) {
        brahms.pushed(id(from), ROUND, 3, &mut post);
    }
    assert_eq!(brahms.pushes, [(ROUND, holder(ROUND, 3, &post))]);
}

#[test]
fn a_proof_of_work_is_good_for_one_pusher_one_target_and_one_round() {
    let (mut brahms, mut post) = member();
    brahms.work_bits = 12;
    let solve = |from, to, round| Work::new(&id(from), &id(to), round, &post).solve(12);
    let [good, wrong @ ..] = [
        (1, 0, ROUND),
        (2, 0, ROUND),
        (1, 2, ROUND),
        (1, 0, ROUND - 1),
    ]
    .map(|(from, to, round)| solve(from, to, round));
    for nonce in wrong {
        brahms.pushed(id(1), ROUND, nonce, &mut post);
    }
    assert_eq!(brahms.unproved, 3);
    brahms.pushed(id(1), ROUND, good, &mut post);
    assert_eq!(brahms.pushes, [(ROUND, id(1))]);
}

#[test]
fn each_rule_renews_the_view_when_it_says_and_none_in_a_flood() {
    let cases = [(0, 0, 0), (0, 1, 1), (1, 0, 1), (4, 1, 2), (5, 1, -1)];
    for (pushes, pulls, renewed_up_to) in cases {
        for refresh in 0..=2 {
            let (mut brahms, mut post) = member();
            brahms.refresh = refresh as usize;
            brahms.sketch.offer(id(11), |_| true);
            brahms.pushes = (20..20 + pushes).map(|i| (ROUND - 1, id(i))).collect();
            brahms.pulled = (12..12 + pulls).map(id).collect();
            brahms.renew(ROUND, &mut post);
            let is_renewed = brahms.view.contains(&id(11));
            assert_eq!(
                is_renewed,
                refresh <= renewed_up_to,
                "{pushes} {pulls} {refresh}"
            );
            assert_eq!(brahms.view.len(), 10);
        }
    }
}

#[test]
fn a_view_counts_only_as_an_answer_and_never_widens_the_list() {
    let (mut brahms, mut post) = member();
    let (ids, probes) = (Ids::of(&[id(0), id(5), id(MEMBERS)]), Probes::default());
    brahms.asked = vec![id(1)];
    for from in [2, 1, 1] {
        brahms.viewed(id(from), &ids, &probes, &mut post);
    }
    assert_eq!((brahms.sample(), brahms.pulled), (vec![id(5)], vec![id(5)]));
}

#[test]
fn a_sketch_is_the_same_however_often_and_in_whichever_order_it_hears() {
    let sketch = |ids: Vec<usize>| {
        let mut sketch = Sketch::new(Ranker([2; 16]));
        ids.into_iter().for_each(|i| sketch.offer(id(i), |_| true));
        (sketch.ids().collect::<Vec<_>>(), sketch.estimate())
    };
    let once = sketch((0..1_000).collect());
    assert_eq!(
        once,
        sketch([7; 500].into_iter().chain((0..1_000).rev()).collect())
    );
    assert!(once.0.len() == SKETCH_MAX && (750.0..1_250.0).contains(&once.1));
    assert_eq!(sketch(vec![1, 2, 1]).1, 2.0);
}

#[test]
fn sizes_of_views() {
    for (members, size, pushes) in [(1.0, 4, 1), (1e3, 20, 9), (1e4, 44, 20), (1e9, 128, 58)] {
        assert_eq!((size_for(members), pushes_for(size, 10)), (size, pushes));
    }
}
