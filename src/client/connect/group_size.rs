//! Remembers the size that a member has suggested for signed groups.
//!
//! Members cannot split a group, so a large one delays every other client of its block. While that
//! happens, their responses to submissions suggest a smaller size.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::HeaderMap;
use tokio::time::Instant;

use crate::lock;

const HEADER: &str = "consortium-group-size";
/// How long a suggestion is followed. Each response renews it while it is needed.
const LASTS: Duration = Duration::from_millis(100);
/// The smallest size that is followed, and the lowest rate to which a suggestion may reduce us.
/// They limit how much a faulty member can slow us down, especially if the members are far apart.
const SIZE_MIN: usize = 8;
const PER_SECOND_MIN: f64 = 250.0;

/// One member's latest suggestion, and when it arrived. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupSize(Arc<Mutex<Option<(usize, Instant)>>>);

impl GroupSize {
    /// Records the suggestion in the `headers` of the response to a request that was `sent`.
    pub(super) fn note(&self, headers: &HeaderMap, sent: Instant, now: Instant) {
        if let Some(header) = headers.get(HEADER)
            && let Ok(text) = header.to_str()
            && let Ok(size) = text.parse()
        {
            let by_rate = ((now - sent).as_secs_f64() * PER_SECOND_MIN) as usize;
            *lock(&self.0) = Some((SIZE_MIN.max(by_rate).max(size), now));
        }
    }

    /// Returns the most transactions that the member wants under one signature at the moment.
    pub(crate) fn suggested(&self, now: Instant) -> Option<usize> {
        let (size, at) = (*lock(&self.0))?;
        (now < at + LASTS).then_some(size)
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn a_suggestion_is_followed_briefly_and_not_below_the_minimum() {
        for (text, took_ms, expected) in [
            ("32", 10, Some(32)),
            ("32", 500, Some(125)),
            ("0", 10, Some(SIZE_MIN)),
            ("-1", 10, None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(HEADER, HeaderValue::from_static(text));
            let size = GroupSize::default();
            let sent = Instant::now();
            let now = sent + Duration::from_millis(took_ms);
            size.note(&headers, sent, now);

            assert_eq!(size.suggested(now), expected);
            assert_eq!(size.suggested(now + LASTS), None);
        }
    }
}
