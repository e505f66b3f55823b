//! Tries rules on an imagined write, without a ledger.

use std::collections::BTreeMap;

use crate::context::{ChangeVisitor, Context, Stopped, Stored, names_signer};
use crate::evaluate::Evaluator;
use crate::rejection::Reason;
use crate::set::RuleSet;
use crate::steps::Steps;
use crate::value::Scratch;

/// An imagined write and the state around it. Values are the text that would be stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Example {
    /// The key that is written.
    pub key: String,
    /// The key's value before the write.
    pub old: Option<String>,
    /// The key's value after the write, or `None` for a deletion.
    pub new: Option<String>,
    /// Whether `old` and `new` are hidden, as in a confidential space.
    pub is_hidden: bool,
    /// The signers' names, such as `alice` or `bank/payments`.
    pub signers: Vec<String>,
    /// The block's time in seconds since the Unix epoch.
    pub now: i64,
    /// The block's height.
    pub height: i64,
    /// The values of other keys before the transaction.
    pub state: BTreeMap<String, String>,
    /// The values that other keys have instead of `null`, by a prefix of those keys.
    pub fallbacks: BTreeMap<String, String>,
    /// The transaction's changes to other keys. `None` deletes a key.
    pub changes: BTreeMap<String, Option<String>>,
    /// The prefix of the rules' space. Rules see only the changes under it in their list `changes`.
    pub space: String,
    /// If the key is erased instead of written, when it was last written, in seconds since the Unix
    /// epoch.
    pub forgetting: Option<i64>,
    /// When the values from before the transaction were written, in seconds since the Unix epoch.
    /// The default is `now`.
    pub written: BTreeMap<String, i64>,
}

impl Example {
    /// Returns the budget for this write. It counts only keys and values, so the ledger's budget
    /// for the same operation is never smaller.
    pub fn steps(&self) -> Steps {
        let changes = self.changes.iter().chain([(&self.key, &self.new)]);
        let sizes = changes.map(|(key, new)| key.len() + new.as_ref().map_or(0, String::len));
        Steps::for_operation(sizes.sum())
    }

    fn other<'a>(&'a self, key: &str, value: Option<&'a String>) -> Stored<'a> {
        let mut fallbacks = self.fallbacks.iter();
        let fallback = fallbacks.find(|(prefix, _)| key.starts_with(prefix.as_str()));
        plain(value.or(fallback.map(|(_, value)| value)))
    }

    fn own<'a>(&self, value: Option<&'a String>) -> Stored<'a> {
        if self.is_hidden && value.is_some() {
            Stored::Hidden
        } else {
            plain(value)
        }
    }
}

fn plain(value: Option<&String>) -> Stored<'_> {
    value.map(String::as_bytes).into()
}

impl Context for Example {
    fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }

    fn old_value(&self) -> Stored<'_> {
        self.own(self.old.as_ref())
    }

    fn new_value(&self) -> Stored<'_> {
        self.own(self.new.as_ref())
    }

    fn now(&self) -> i64 {
        self.now
    }

    fn height(&self) -> i64 {
        self.height
    }

    fn signed(&self, name: &str) -> bool {
        self.signers.iter().any(|signer| names_signer(name, signer))
    }

    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        if key == self.key.as_bytes() {
            return Ok(self.old_value());
        }

        let key = &*String::from_utf8_lossy(key);
        Ok(self.other(key, self.state.get(key)))
    }

    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        if key == self.key.as_bytes() {
            return Ok(self.new_value());
        }

        let key = &*String::from_utf8_lossy(key);
        let value = match self.changes.get(key) {
            Some(changed) => changed.as_ref(),
            None => self.state.get(key),
        };
        Ok(self.other(key, value))
    }

    fn written(&mut self, key: &[u8]) -> Result<Option<i64>, Stopped> {
        if self.get(key)? == Stored::Absent {
            return Ok(None);
        }
        let time = self.written.get(&*String::from_utf8_lossy(key));
        Ok(Some(time.copied().unwrap_or(self.now)))
    }

    fn signers(&self) -> Vec<String> {
        self.signers.clone()
    }

    fn changes(&mut self, visit: &mut ChangeVisitor<'_>) {
        let others = self.changes.iter();
        let others = others.filter(|(key, _)| key.starts_with(&self.space));
        let others = others.map(|(key, new)| (key, [self.state.get(key), new.as_ref()]));
        let own = (&self.key, [self.old.as_ref(), self.new.as_ref()]);

        for (key, [old, new]) in BTreeMap::from_iter(others.chain([own])) {
            if !visit(key.as_bytes(), self.own(old), self.own(new)) {
                return;
            }
        }
    }

    fn forgetting(&self) -> Option<i64> {
        self.forgetting
    }
}

/// What each rule says about an [`Example`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trial {
    /// The result of each rule, in order. The ledger would report the first error. A rule about
    /// erasure is met by any write, and the other way round.
    pub results: Vec<Result<(), Reason>>,
    /// The budget after all the rules.
    pub steps: Steps,
}

impl RuleSet {
    /// Evaluates every rule for `example`. Unlike [`RuleSet::check`], it continues after a rule
    /// that is not true.
    pub fn try_example(&self, example: &Example) -> Trial {
        self.try_in(&mut example.clone(), example.steps())
    }

    /// Evaluates every rule in `context`, within the budget `steps`.
    pub fn try_in(&self, context: &mut dyn Context, mut steps: Steps) -> Trial {
        let Scratch(heap) = &mut Scratch::default();
        let revision = self.revision();
        let mut evaluator = Evaluator::new(&self.literals, revision, context, &mut steps, heap);

        let results = self
            .rules()
            .iter()
            .map(|rule| rule.check(&mut evaluator))
            .collect();
        Trial { results, steps }
    }
}
