//! What goes wrong in each scenario of the suite.
//!
//! Out: three tables. Holds: no host does what the head of `consensus` rules out, but for twins.
//! Elsewhere: how it is brought about (`world`).

/// One scenario. Hosts stand on two sides, which partitions, twins and forks part.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    /// The place of the newest item.
    pub(super) places: u64,
    pub(super) feed: Feed,
    /// Random bytes come between the items, in anybody's name.
    pub(super) is_hostile: bool,
    pub(super) links: Links,
    pub(super) crashes: Crashes,
    pub(super) faulty: Faulty,
    pub(super) fork: Option<Fork>,
    /// The share of the members on the second side.
    pub(super) second_percent: usize,
    /// At this place one member leaves and two join.
    pub(super) view_end: Option<u64>,
}

/// How items reach hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feed {
    InOrder,
    /// Each twice, and at any time.
    Shuffled,
    /// Each host misses other ones.
    Gaps,
    /// Large ones, all at once.
    Flood,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Links {
    /// They reorder only.
    Sound,
    /// Until the network settles, a third is lost and some of the rest comes late, and twice.
    Lossy,
    /// Until the network settles, nothing crosses between the sides.
    Parted,
    /// One delay for all, and a loss that never ends.
    Even { loss_percent: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crashes {
    None,
    /// Single hosts, between any two outputs.
    Any,
    /// Those, and all hosts at once.
    All,
}

/// What f members do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faulty {
    None,
    Silent,
    /// Each runs twice with one key, once on each side and branch. Without a fork the second
    /// branch is forged: the judge refuses it.
    Twins,
}

/// The committee certifies a branch for each side. An engine may stop at that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fork {
    SamePlaces,
    /// No place has two items, so nobody can prove the fork.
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
