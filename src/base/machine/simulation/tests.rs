//! Tests of the order of events, and of replaced and cancelled timers.

use super::*;
use crate::{Span, Time};

#[test]
fn events_come_in_order_of_time_and_then_of_insertion() {
    let mut queue = Queue::default();
    queue.push(900_000, 'd');
    assert_eq!(queue.pop_until(899_999), None);
    for (at, event) in [
        (2_000_000, 'f'),
        (900_000, 'e'),
        (5, 'b'),
        (5, 'c'),
        (0, 'a'),
    ] {
        queue.push(at, event);
    }
    let events = std::iter::from_fn(|| queue.pop()).map(|(_, event)| event);
    assert_eq!(events.collect::<String>(), "abcdef");
}

#[test]
fn a_timer_fires_once_when_it_was_last_armed_for_unless_it_is_cancelled() {
    let mut timeline = Timeline::new(2);
    timeline.arm(0, "replaced", Span(10));
    timeline.arm(0, "replaced", Span(30));
    timeline.arm(0, "cancelled", Span(10));
    timeline.cancel(0, &"cancelled");
    timeline.arm(1, "replaced", Span(10));
    timeline.schedule(1, Span(20), "message");
    timeline.cancel_all(1);
    assert_eq!(timeline.pop(), Some((1, Due::Event("message"))));
    assert_eq!(timeline.pop(), Some((0, Due::Timer("replaced"))));
    assert_eq!((timeline.now(), timeline.timers(0).count()), (Time(30), 0));
    assert_eq!(timeline.pop(), None);
}
