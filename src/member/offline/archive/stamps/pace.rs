//! Decides when a continuous job asks its authority again.
//!
//! An authority may charge for a stamp that we then reject or cannot store, and a free one blocks
//! clients that ask too often. The pause therefore doubles after each failure, until a job that
//! keeps failing asks no more often than one that works.

use std::time::{Duration, SystemTime};

use hyper::header::{DATE, HeaderMap, RETRY_AFTER};

use super::{Newest, STAMP_INTERVAL, StampError};

/// The pause after the first failure.
const PAUSE_MIN: Duration = Duration::from_mins(1);
/// The longest pause that an authority can ask for. This is enough for a daily quota, and one wrong
/// or forged header cannot use up the seven days within which a block needs its stamp.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(24);

/// Spaces out the calls of [`Stamper::stamp`](super::Stamper::stamp).
#[derive(Debug, Default)]
pub struct Pace {
    /// Our own pause after the last attempt, or zero if that has succeeded.
    backoff: Duration,
}

impl Pace {
    /// Returns how long to wait after an attempt that has ended at `now_seconds`.
    pub fn pause(&mut self, attempt: &Result<Newest, StampError>, now_seconds: u64) -> Duration {
        if let Ok(newest) = attempt {
            self.backoff = Duration::ZERO;
            if newest.has_backlog {
                return Duration::ZERO;
            }
            let age = Duration::from_secs(now_seconds.saturating_sub(newest.time_seconds));
            return STAMP_INTERVAL.saturating_sub(age).max(PAUSE_MIN);
        }

        self.backoff = (self.backoff * 2).clamp(PAUSE_MIN, STAMP_INTERVAL);
        if let Err(StampError::Status {
            retry_after: Some(asked),
            ..
        }) = *attempt
        {
            return asked.clamp(self.backoff, RETRY_AFTER_MAX);
        }
        self.backoff
    }
}

/// Returns the pause that a response asks for, in seconds or as a date (RFC 9110, section 10.2.3).
pub(super) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    if let Ok(seconds) = text(RETRY_AFTER)?.parse() {
        return Some(Duration::from_secs(seconds));
    }

    // The date comes from the authority's clock, which may differ from ours.
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let responded_at = date(DATE).unwrap_or_else(SystemTime::now);
    date(RETRY_AFTER)?.duration_since(responded_at).ok()
}

#[cfg(test)]
mod tests {
    use consortium_committee::Height;
    use hyper::StatusCode;

    use super::*;

    fn busy(text: &str) -> Result<Newest, StampError> {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, text.parse().unwrap());
        headers.insert(DATE, "Thu, 01 Jan 2026 10:00:00 GMT".parse().unwrap());
        Err(StampError::Status {
            status: StatusCode::TOO_MANY_REQUESTS,
            route: String::new(),
            retry_after: retry_after(&headers),
        })
    }

    #[test]
    fn failures_and_retry_after_lengthen_the_pause_until_a_stamp_is_stored() {
        let stamped = |has_backlog| {
            Ok(Newest {
                expiry_seconds: u64::MAX,
                is_replacement: false,
                object: String::new(),
                height: Height(1),
                time_seconds: 0,
                has_backlog,
            })
        };

        let mut pace = Pace::default();
        for (attempt, minutes) in [
            (Err(StampError::Full), 1),
            (busy("soon"), 2),
            (busy("1"), 4),
            (busy("7200"), 120),
            (busy("Thu, 01 Jan 2026 13:00:00 GMT"), 180),
            (busy("Thu, 01 Jan 2026 09:00:00 GMT"), 32),
            (busy("18446744073709551615"), 24 * 60),
            (Err(StampError::Full), 60),
            (stamped(true), 0),
            (stamped(false), 50),
            (Err(StampError::Full), 1),
        ] {
            let pause = pace.pause(&attempt, 600);
            assert_eq!(pause, Duration::from_mins(minutes), "{attempt:?}");
        }
    }
}
