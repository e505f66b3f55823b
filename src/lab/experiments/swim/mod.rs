//! `lab swim`: experiments with the `swim` overlay.
//!
//! The reference figures come from section 5 of the SWIM paper (Das, Gupta and Motivala, 2002),
//! from Lifeguard (Dadgar, Phillips and Currey, 2018), and from the Go library
//! `backbone81/membership`, which was measured on an i9-14900K. `src/overlays/swim/README.md`
//! lists the results.

mod cost;
mod paper;
mod slow;

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_machine::{Span, Time};
use consortium_overlays::swim::Swim;
use consortium_overlays::{Notice, Overlay, OverlayOutput, Tags};

use super::{Experiment, Group, Links, World};

/// The experiments of `lab swim`, in order.
#[rustfmt::skip]
pub static EXPERIMENTS: &[Experiment] = &[
    Experiment { number: 1, title: "messages per member and period", run: paper::load },
    Experiment { number: 2, title: "periods until a crash is detected", run: paper::detection },
    Experiment { number: 3, title: "periods for an update to spread", run: paper::infection },
    Experiment { number: 4, title: "how long a suspicion lasts", run: paper::suspicion },
    Experiment { number: 5, title: "joins under message loss", run: paper::loss },
    Experiment { number: 6, title: "slow members and Lifeguard", run: slow::members },
    Experiment { number: 7, title: "adaptive probe timeout", run: slow::network },
    Experiment { number: 8, title: "forming a large group", run: cost::forming },
    Experiment { number: 9, title: "CPU time per step", run: cost::steps },
    Experiment { number: 10, title: "simulation speed", run: cost::speed },
];

/// Parameter names and values. If a name is repeated, the last value wins.
type Parameters<'a> = &'a [(&'a str, u64)];

/// The default protocol period.
const PERIOD: Span = Span::from_ms(1_000);

/// Parameters for plain SWIM. They disable the three Lifeguard extensions. They also disable our
/// own extension, `last_call`, which pings a suspect once more before it is declared dead.
const PLAIN: Parameters<'_> = &[
    ("slowdown", 1),
    ("confirmations", 0),
    ("buddy", 0),
    ("last_call", 0),
];

/// Disables everything that is not in the SWIM paper. The paper's period is twice ours, which does
/// not affect results that are measured in periods.
const PAPER: Parameters<'_> = &[
    ("indirect", 1),
    ("link_probe", 0),
    ("jitter_percent", 0),
    ("pull_periods", 0),
    ("slowdown", 1),
    ("confirmations", 0),
    ("buddy", 0),
    ("last_call", 0),
];

/// Creates the overlay of member `i`, without a member list. `life` counts the member's restarts.
fn machine(group: &Group, i: usize, life: u64, parameters: Parameters<'_>) -> Swim {
    let mut swim = Swim::new(&group.setup(i, life));
    for (name, value) in parameters {
        swim.set(name, *value);
    }
    swim
}

/// Creates a simulation in which every member has the full member list.
fn world(group: &Group, links: Links, seed: u64, parameters: Parameters<'_>) -> World<Swim> {
    let mut world = World::new(group, links, seed, |i| machine(group, i, seed, parameters));
    for i in 0..group.directory().len() {
        let list = Arc::clone(group.directory());
        world.act(i, |swim, now, out| swim.list(now, list, out));
    }
    world
}

/// Returns the time at which this many periods have passed.
fn after(periods: u64) -> Time {
    Time(periods * PERIOD.0)
}

fn periods(span: Span) -> f64 {
    span.0 as f64 / PERIOD.0 as f64
}

/// Returns a notice that sets the tag `zone`.
fn tag(zone: &str) -> Notice {
    let tags = Tags::try_from(BTreeMap::from([("zone".to_owned(), zone.to_owned())]));
    Notice::Tags(tags.expect("a zone name must be a valid tag value"))
}

fn sends(outputs: &[OverlayOutput]) -> usize {
    let is_send = |output: &&OverlayOutput| matches!(output, OverlayOutput::Send { .. });
    outputs.iter().filter(is_send).count()
}

/// Iterates over the members that `outputs` declare dead.
fn verdicts<'a>(group: &'a Group, outputs: &'a [OverlayOutput]) -> impl Iterator<Item = usize> {
    outputs.iter().filter_map(|output| {
        let OverlayOutput::Suspect(id) = output else {
            return None;
        };
        group.directory().place(id).map(|place| place as usize)
    })
}

#[cfg(test)]
mod tests;
