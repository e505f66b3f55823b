//! Models the network links, which decide whether and when a frame arrives.
//!
//! Without loss and reordering, a link delivers frames of the same priority (`Lane`) in order. A
//! cut link delivers nothing, and a clogged link delivers everything at once when the clog ends.

use consortium_replica::Lane;

use super::rng::Rng;

/// The bandwidth of a link (400 Mbit/s).
const BYTES_PER_US: u64 = 50;
/// Sixteen equally likely quantiles of the exponential distribution, in thousandths of its mean. A
/// table avoids floating point, whose results could differ between machines.
const EXPONENTIAL: [u64; 16] = [
    32, 98, 170, 247, 330, 421, 521, 633, 758, 901, 1068, 1269, 1520, 1856, 2367, 3466,
];
/// The maximum number of times that a delay is doubled when it is drawn from the heavy-tailed
/// distribution.
const DOUBLINGS_MAX: u32 = 7;

/// The distribution of delays around their typical value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Spread {
    /// Every delay is the same.
    #[default]
    Constant,
    /// Delays are uniform between 0.1 and 1.9 times the typical value.
    Uniform,
    /// Most delays are below the typical value, and some are three times as long.
    Exponential,
    /// Most delays are near the typical value, and a few are a hundred times as long.
    HeavyTail,
}

impl Spread {
    pub(crate) const ALL: [Self; 4] = [
        Self::Constant,
        Self::Uniform,
        Self::Exponential,
        Self::HeavyTail,
    ];

    fn draw(self, usual: u64, rng: &mut Rng) -> u64 {
        match self {
            Self::Constant => usual,
            Self::Uniform => rng.within(usual / 10, usual * 19 / 10),
            Self::Exponential => usual * EXPONENTIAL[rng.index(16)] / 1000,
            Self::HeavyTail => {
                let doublings = rng.next_u64().trailing_ones() / 2;
                rng.within(usual / 2, usual) << doublings.min(DOUBLINGS_MAX)
            }
        }
    }
}

/// The network conditions that apply to all links.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Weather {
    /// The typical delay in microseconds.
    pub(crate) delay_us: u64,
    pub(crate) spread: Spread,
    /// How many of a thousand frames are lost.
    pub(crate) loss: u64,
    /// How many of a thousand frames are delivered twice.
    pub(crate) duplicate: u64,
    /// Whether frames may overtake each other.
    pub(crate) reorder: bool,
    /// The member whose frames are always late, if there is one.
    pub(crate) latecomer: Option<Latecomer>,
}

/// A member whose frames all take longer by the same time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Latecomer {
    pub(crate) member: usize,
    pub(crate) delay_us: u64,
}

/// One direction of the link between two members.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    is_cut: bool,
    /// The factor by which delays are multiplied. 0 means the same as 1.
    slow: u64,
    /// No frame arrives before this time.
    clogged_until: u64,
    /// The arrival time of the latest frame in each of the two priority lanes.
    last: [u64; 2],
}

/// The links between all members.
#[derive(Debug)]
pub(crate) struct Net {
    pub(crate) weather: Weather,
    rng: Rng,
    members: usize,
    links: Vec<Link>,
    /// The member that `faults::ambush` has isolated. Its links stay down even if another fault
    /// ends and would restore them.
    outcast: Option<usize>,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    /// The longest time that a frame has taken since this was last reset.
    pub(crate) longest_delay_us: u64,
}

impl Net {
    pub(crate) fn new(weather: Weather, members: usize, rng: Rng) -> Self {
        Self {
            weather,
            rng,
            members,
            links: vec![Link::default(); members * members],
            outcast: None,
            lost: 0,
            duplicated: 0,
            longest_delay_us: 0,
        }
    }

    fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.members + to]
    }

    /// Cuts or restores the direction from `from` to `to`.
    pub(crate) fn cut(&mut self, from: usize, to: usize, is_cut: bool) {
        self.link(from, to).is_cut = is_cut;
    }

    /// Multiplies the delays of a link by `factor`.
    pub(crate) fn slow(&mut self, from: usize, to: usize, factor: u64) {
        self.link(from, to).slow = factor;
    }

    /// Holds back the frames of a link until the time `until`.
    pub(crate) fn clog(&mut self, from: usize, to: usize, until: u64) {
        self.link(from, to).clogged_until = until;
    }

    /// Returns whether frames from `from` can reach `to`.
    pub(crate) fn is_up(&self, from: usize, to: usize) -> bool {
        let is_cut = self.links[from * self.members + to].is_cut;
        !is_cut && !self.is_outcast(from) && !self.is_outcast(to)
    }

    /// Isolates the member `outcast`, and ends the previous isolation. Returns the member that was
    /// isolated before.
    pub(crate) fn cast_out(&mut self, outcast: Option<usize>) -> Option<usize> {
        std::mem::replace(&mut self.outcast, outcast)
    }

    /// Returns the isolated member.
    pub(crate) fn outcast(&self) -> Option<usize> {
        self.outcast
    }

    pub(crate) fn is_outcast(&self, member: usize) -> bool {
        self.outcast == Some(member)
    }

    /// Ends loss, duplication, reordering and extra delays.
    pub(crate) fn calm(&mut self) {
        self.weather.loss = 0;
        self.weather.duplicate = 0;
        self.weather.reorder = false;
        self.weather.latecomer = None;
        self.links.iter_mut().for_each(|link| link.slow = 0);
    }

    /// Returns the arrival times of a frame sent at `now`: none if it is lost, and two if it is
    /// duplicated.
    pub(crate) fn send(
        &mut self,
        now: u64,
        from: usize,
        to: usize,
        lane: Lane,
        bytes: usize,
    ) -> [Option<u64>; 2] {
        if !self.is_up(from, to) || self.rng.per_mille(self.weather.loss) {
            self.lost += 1;
            return [None, None];
        }

        let first = self.arrival(now, from, to, lane, bytes);
        self.longest_delay_us = self.longest_delay_us.max(first - now);
        if !self.rng.per_mille(self.weather.duplicate) {
            return [Some(first), None];
        }

        self.duplicated += 1;
        [Some(first), Some(self.arrival(now, from, to, lane, bytes))]
    }

    fn arrival(&mut self, now: u64, from: usize, to: usize, lane: Lane, bytes: usize) -> u64 {
        let Weather {
            delay_us,
            spread,
            reorder,
            latecomer,
            ..
        } = self.weather;
        let mut delay = spread.draw(delay_us, &mut self.rng);
        if let Some(latecomer) = latecomer
            && latecomer.member == from
        {
            delay += latecomer.delay_us;
        }

        let link = self.link(from, to);
        let carried = bytes as u64 / BYTES_PER_US;
        let at = now + carried + delay * link.slow.max(1);
        let at = at.max(link.clogged_until);
        if reorder {
            return at;
        }

        let last = &mut link.last[usize::from(lane == Lane::Bulk)];
        *last = at.max(*last);
        *last
    }
}
