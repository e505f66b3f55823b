//! The scenarios of the conformance suite.
//!
//! The simulated nodes give their engines the guarantees that the `consensus` module documents. The
//! only exceptions are twins, which are Byzantine members that run twice with one key.

/// The conditions of one simulation run. The members are divided into two sides. A partition
/// separates the sides, and a fork gives each side its own branch. A Byzantine member can run as
/// two copies (twins), one on each side.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    /// The height of the last item.
    pub(super) places: u64,
    pub(super) feed: Feed,
    /// Whether random bytes are injected as messages from arbitrary members.
    pub(super) is_hostile: bool,
    pub(super) links: Links,
    pub(super) crashes: Crashes,
    pub(super) faulty: Faulty,
    pub(super) fork: Option<Fork>,
    /// The percentage of correct members that are on the second side of a partition or fork.
    pub(super) second_percent: usize,
    /// The height at which the view ends. One member then leaves and two join.
    pub(super) view_end: Option<u64>,
}

/// How items are submitted to simulated nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feed {
    InOrder,
    /// Each item is submitted twice, at random times.
    Shuffled,
    /// Each simulated node misses a different random subset.
    Gaps,
    /// Large items are submitted, all at once.
    Flood,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Links {
    /// Messages are reordered but not lost.
    Sound,
    /// Until the network stabilizes, a third of the messages are lost and some are duplicated and
    /// delayed.
    Lossy,
    /// Until the network stabilizes, the two sides are partitioned.
    Parted,
    /// A constant delay and a constant loss rate.
    Even { loss_percent: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crashes {
    None,
    /// Individual simulated nodes crash partway through performing their engine's outputs.
    Any,
    /// Individual simulated nodes crash, and all of them also lose power at once.
    All,
}

/// How the f faulty members behave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faulty {
    None,
    Silent,
    /// Each faulty member runs as two copies with the same key. The copies are on different sides
    /// of the network and submit different branches of the chain. If the scenario has no fork, the
    /// second branch is forged and fails validation.
    Twins,
}

/// The kind of fork, in which the committee certifies a different branch for each side of the
/// network. An engine is allowed to stop at a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fork {
    SamePlaces,
    /// The two branches never have a certified block at the same height, so no member can prove the
    /// fork.
    OtherPlaces,
}

pub(super) const PLAIN: Scenario = Scenario {
    name: "items in order",
    places: 12,
    feed: Feed::InOrder,
    is_hostile: false,
    links: Links::Sound,
    crashes: Crashes::None,
    faulty: Faulty::None,
    fork: None,
    second_percent: 50,
    view_end: None,
};

pub(super) const FORK: Scenario = Scenario {
    name: "a fork",
    places: 7,
    fork: Some(Fork::SamePlaces),
    ..PLAIN
};

pub(super) const BASIC: [Scenario; 4] = [
    PLAIN,
    Scenario {
        name: "items shuffled and repeated",
        feed: Feed::Shuffled,
        ..PLAIN
    },
    Scenario {
        name: "hostile bytes between the items",
        feed: Feed::Shuffled,
        is_hostile: true,
        ..PLAIN
    },
    Scenario {
        name: "crashes and restarts",
        feed: Feed::Shuffled,
        is_hostile: true,
        crashes: Crashes::Any,
        ..PLAIN
    },
];

pub(super) const TROUBLES: [Scenario; 7] = [
    Scenario {
        name: "lost messages",
        feed: Feed::Gaps,
        links: Links::Lossy,
        ..PLAIN
    },
    Scenario {
        name: "a backlog behind a partition",
        places: 1_500,
        feed: Feed::Flood,
        links: Links::Parted,
        ..PLAIN
    },
    Scenario {
        name: "power cuts of all",
        crashes: Crashes::All,
        ..PLAIN
    },
    Scenario {
        name: "members join and leave",
        view_end: Some(6),
        ..PLAIN
    },
    Scenario {
        name: "f silent",
        feed: Feed::Gaps,
        faulty: Faulty::Silent,
        ..PLAIN
    },
    Scenario {
        name: "f silent, with loss and power cuts",
        faulty: Faulty::Silent,
        links: Links::Lossy,
        crashes: Crashes::All,
        ..PLAIN
    },
    Scenario {
        name: "f twins",
        faulty: Faulty::Twins,
        ..PLAIN
    },
];

pub(super) const FORKS: [Scenario; 5] = [
    FORK,
    Scenario {
        name: "a fork at different places",
        fork: Some(Fork::OtherPlaces),
        ..FORK
    },
    Scenario {
        name: "a fork along a partition",
        links: Links::Parted,
        ..FORK
    },
    Scenario {
        name: "an uneven fork, with loss and power cuts",
        second_percent: 30,
        feed: Feed::Gaps,
        links: Links::Lossy,
        crashes: Crashes::All,
        ..FORK
    },
    Scenario {
        name: "a fork with twins",
        faulty: Faulty::Twins,
        ..FORK
    },
];
