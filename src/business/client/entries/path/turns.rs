//! Lets a write wait for the earlier ones that share a key with it.
//!
//! A write joins the lines of all its keys at once, and waits only for writes that joined before
//! it. No two writes can therefore wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use tokio::sync::watch;

/// The last write in the line of each key. Its channel closes when it has ended.
#[derive(Clone, Default)]
pub(super) struct Turns(Arc<Mutex<BTreeMap<Bytes, watch::Receiver<()>>>>);

/// A write's place in the lines of its keys, which it leaves when this is dropped.
pub(super) struct Turn {
    turns: Turns,
    keys: BTreeSet<Bytes>,
    own: watch::Sender<()>,
    earlier: Vec<watch::Receiver<()>>,
}

impl Turns {
    pub(super) fn join(&self, keys: impl IntoIterator<Item = Bytes>) -> Turn {
        let keys = BTreeSet::from_iter(keys);
        let own = watch::Sender::new(());

        let mut lines = lock(&self.0);
        let mut earlier = Vec::new();
        for key in &keys {
            earlier.extend(lines.insert(key.clone(), own.subscribe()));
        }

        Turn {
            turns: self.clone(),
            keys,
            own,
            earlier,
        }
    }
}

impl Turn {
    pub(super) fn has(&self, key: &Bytes) -> bool {
        self.keys.contains(key)
    }

    /// Returns whether a write before this one is still under way.
    pub(super) fn is_behind(&self) -> bool {
        let is_under_way = |write: &watch::Receiver<()>| write.has_changed().is_ok();
        self.earlier.iter().any(is_under_way)
    }

    /// Waits until the writes before this one have ended.
    pub(super) async fn wait(&mut self) {
        for write in &mut self.earlier {
            write.changed().await.ok();
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let own = self.own.subscribe();
        let mut lines = lock(&self.turns.0);
        for key in &self.keys {
            if lines.get(key).is_some_and(|last| last.same_channel(&own)) {
                lines.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_write_waits_only_for_earlier_ones_with_one_of_its_keys() {
        let turns = Turns::default();
        let join = |keys: &[&'static str]| turns.join(keys.iter().copied().map(Bytes::from));

        let first = join(&["a", "a", "b"]);
        let mut second = join(&["b", "c"]);
        let third = join(&["c"]);
        let unrelated = join(&["d"]);
        let behind = [&first, &second, &third, &unrelated].map(Turn::is_behind);
        assert_eq!(behind, [false, true, true, false]);
        assert_eq!(second.wait().now_or_never(), None);

        drop(first);
        assert_eq!(second.wait().now_or_never(), Some(()));
        assert!(third.is_behind());

        drop((second, third, unrelated));
        assert!(lock(&turns.0).is_empty());
    }
}
