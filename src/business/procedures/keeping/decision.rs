//! Decides what to do for one book, without I/O.

use std::time::Duration;

use consortium_books::Inventory;
use consortium_crypto::Digest;
use consortium_records::{CLOSING_WAIT_SECONDS, Closing, Phase};

use super::records::Record;
use super::report::Kind;

/// Every page and value is read once in this period. Reading from a cloud costs money, and the
/// frequent check already notices objects that are gone.
pub(super) const THOROUGH_PERIOD_SECONDS: u64 = 30 * 86_400;

/// The pause between the cheap checks of one book.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// With many books, that pause grows so that about one book is checked in this time.
const CHECK_SPACING: Duration = Duration::from_secs(1);
/// The pause after a first failure. It doubles with each further one, up to the second constant.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// Work that is repeated rests for this multiple of its duration, which bounds its share of time.
pub(super) const REST_FACTOR: u32 = 20;

/// The number of blocks without any effect on a closing after which a job slows down.
const FRUITLESS_BLOCKS_MAX: u32 = 4;
/// The longest pause between such blocks, for example while this machine's clock is days ahead.
const BLOCK_PAUSE_MAX: Duration = Duration::from_secs(86_400);

/// What the ledger says about this member and one closing. Numbers are those of known archives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmed {
    /// The member has not agreed, or has confirmed no copy.
    NoCopy,
    At(usize),
    /// It has confirmed a copy in none of the known archives.
    Elsewhere,
}

/// Whose copy an archive has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    Nobody,
    Us,
    OtherMember,
    FormerMember,
}

/// What one known archive has of a book.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sighting {
    Unreachable,
    Seen {
        holder: Holder,
        /// Whether the archive has the book, or this job has kept it there.
        is_used: bool,
    },
}

/// The archive in which the member's copy belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Home {
    At(usize),
    /// The only place for it has another member's copy, which counts once.
    Shared,
    Unreachable(usize),
    /// It is in an archive that the job does not know.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Nothing,
    /// Verify the anchor, and add the grants that it lacks.
    Anchor,
    /// Read every page and value, and copy what is missing.
    Thorough,
}

/// What is known about a copy that cannot be completed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortfall {
    pub(super) was_kept: bool,
    pub(super) lacks_only_values: bool,
    /// Whether another current member has confirmed a copy.
    pub(super) has_keeper: bool,
    pub(super) has_former_keeper: bool,
}

/// Chooses the problem to report. Only [`Kind::Incomplete`] advises to accept the loss of values.
pub(super) fn choose_kind(shortfall: Shortfall) -> Kind {
    if shortfall.was_kept {
        return Kind::Lost;
    }
    if shortfall.has_former_keeper && !shortfall.has_keeper {
        return Kind::WithFormerMember;
    }
    if !shortfall.lacks_only_values {
        return Kind::NotCopied;
    }
    if shortfall.has_keeper {
        return Kind::WithOtherMember;
    }
    Kind::Incomplete
}

/// Returns whether `member` keeps the book of `closing`. Until dropping begins, a member may object
/// to a closing, and a confirmation would count as its consent.
pub(super) fn is_duty(closing: &Closing, member: &str) -> bool {
    let mut confirmations = closing.confirmations.iter();
    let has_agreed = confirmations.any(|confirmation| confirmation.member == member);
    closing.content.is_some() && (has_agreed || closing.phase >= Phase::Dropping)
}

/// Returns whether `member` should make the ledger produce a block, because only blocks advance
/// `closing`. A cancellation goes through the phase `sealing` too.
pub(super) fn needs_block(closing: &Closing, member: &str, now_seconds: u64) -> bool {
    if closing.phase != Phase::Copying {
        return closing.phase < Phase::Closed;
    }

    let has_waited = |ready_us: u64| now_seconds > ready_us / 1_000_000 + CLOSING_WAIT_SECONDS;
    is_duty(closing, member) && closing.ready_us.is_some_and(has_waited)
}

/// Chooses the archive of a book. The first of `sightings` is the job's own archive.
///
/// `may_abandon` says whether a copy in an unknown archive may be replaced by a new one. That is
/// not so if it has forgettable values of this chain, which nothing would erase afterwards.
pub(super) fn choose_home(confirmed: Confirmed, sightings: &[Sighting], may_abandon: bool) -> Home {
    let is_foreign = |sighting: &Sighting| match sighting {
        Sighting::Seen { holder, .. } => *holder == Holder::OtherMember,
        Sighting::Unreachable => false,
    };
    let at = |index: usize| match &sightings[index] {
        Sighting::Unreachable => Home::Unreachable(index),
        sighting if is_foreign(sighting) => Home::Shared,
        Sighting::Seen { .. } => Home::At(index),
    };

    if let Confirmed::At(index) = confirmed
        && !is_foreign(&sightings[index])
    {
        return at(index);
    }

    let has_copy = |sighting: &Sighting| match sighting {
        Sighting::Seen { holder, is_used } => {
            !is_foreign(sighting) && (*is_used || *holder == Holder::Us)
        }
        Sighting::Unreachable => false,
    };
    if let Some(index) = sightings.iter().position(has_copy) {
        return Home::At(index);
    }

    if confirmed == Confirmed::Elsewhere {
        let is_unreachable = |sighting: &Sighting| *sighting == Sighting::Unreachable;
        if let Some(index) = sightings.iter().position(is_unreachable) {
            return Home::Unreachable(index);
        }
        if !may_abandon && !sightings.iter().any(is_foreign) {
            return Home::Unknown;
        }
    }
    at(0)
}

/// Returns whether the member must confirm its copy at `location`. `on_ledger` is the location that
/// it has confirmed, and `earlier` the one that this job has confirmed for the same archive.
pub(super) fn must_confirm(
    confirmed: Confirmed,
    location: &str,
    on_ledger: Option<&str>,
    earlier: Option<&str>,
) -> bool {
    // Two jobs of one member that cannot see each other's archives must not take turns for ever.
    let is_overruled = confirmed == Confirmed::Elsewhere && earlier == Some(location);
    on_ledger != Some(location) && !is_overruled
}

/// Chooses how to check the book `content`, of which the archive has `found`. `grants` stands for
/// the grants that the ledger has for it.
pub(super) fn choose_check(
    content: &Digest,
    record: &Record,
    found: &Inventory,
    grants: Option<Digest>,
    now_seconds: u64,
) -> Check {
    let Some(known) = &record.inventory else {
        return Check::Thorough;
    };

    let anchor = found.anchor;
    if *found != (Inventory { anchor, ..*known })
        || is_period_over(content, record.checked_seconds, now_seconds)
    {
        return Check::Thorough;
    }
    if anchor != known.anchor || grants.is_some() && grants != record.grants {
        return Check::Anchor;
    }
    Check::Nothing
}

/// Returns whether the thorough work for the book `content` is due again. Each book's periods begin
/// at a time that depends on its digest, which spreads the work of books that were copied together.
pub(super) fn is_period_over(content: &Digest, done_seconds: u64, now_seconds: u64) -> bool {
    let [a, b, c, d, ..] = content.0;
    let offset = u64::from(u32::from_le_bytes([a, b, c, d]));
    let period = |seconds: u64| seconds.saturating_add(offset) / THOROUGH_PERIOD_SECONDS;
    period(done_seconds) != period(now_seconds)
}

/// Returns the pause before a task is repeated that `took` this long, and has failed `failures`
/// times in a row. `tasks` is the number of tasks of its kind.
pub(super) fn pause(failures: u32, took: Duration, tasks: usize) -> Duration {
    let spacing = CHECK_SPACING.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX));

    // A failed attempt has mostly waited for the store, which is no work to rest from.
    if let Some(doublings) = failures.checked_sub(1) {
        return doubled(RETRY_MIN, doublings).min(RETRY_MAX).max(spacing);
    }

    // A book that took hours to copy must still be checked the next day.
    let rest = took.saturating_mul(REST_FACTOR).min(6 * RETRY_MAX);
    CHECK_INTERVAL.max(spacing).max(rest)
}

/// Returns the pause after `count` blocks that have changed no closing.
pub(super) fn block_pause(count: u32) -> Duration {
    match count.checked_sub(FRUITLESS_BLOCKS_MAX) {
        None => Duration::ZERO,
        Some(doublings) => doubled(RETRY_MIN, doublings).min(BLOCK_PAUSE_MAX),
    }
}

fn doubled(duration: Duration, times: u32) -> Duration {
    duration.saturating_mul(2_u32.saturating_pow(times))
}
