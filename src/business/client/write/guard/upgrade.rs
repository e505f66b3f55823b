//! Refuses a write that the ledger's format or rulebook is too old to protect.
//!
//! Below format 6, and under a rulebook of edition 1, a mistyped key publishes a secret and an
//! erased value can return. Clients still read such a ledger, delete and erase, so that its members
//! can run it until they have upgraded it.
//!
//! Invariants:
//! - A ledger that protects all writes never stops doing so, so the members are not asked again.
//!   Enforced by `serves`.
//! - A refusal rests on answers that were requested after the operation. Enforced by `serves`.
//! - Only spawned tasks wait for the lock, so a future that is not polled blocks no other write.
//!   Enforced by `require`.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use consortium_api::{Problem, ProblemCode};
use consortium_blocks::Feature;
use consortium_engine_client::unstable::lock;
use consortium_records::{Operation, digest_in, without_epoch};
use futures_util::future::try_join3;
use tokio::time::Instant;

use super::SPACES_AGE;
use super::checks::steps;
use crate::{AskError, Client, ClientError, Shared, TrustRoot};

const UPGRADE_FORMAT: &str = "have every member run `consortium upgrade consent --dir MEMBER_DIR`";
const UPGRADE_RULEBOOK: &str = "save the rulebook with `consortium rulebook export`, and have the \
    members approve it with `consortium rulebook propose` and `edition = 2`";
const UPGRADE_EITHER: &str = "have every member run `consortium upgrade consent`, or adopt a \
    rulebook with `consortium rulebook export` and `consortium rulebook propose`";

/// What a ledger can protect, or what an operation needs. Each level includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protection {
    /// Deletions, erasures and changes of membership, which work on every format.
    Basic,
    /// Changes of spaces, readers and rulebooks, which need format 6.
    Spaces,
    /// Values, which also need a rulebook of edition 2 or none at all.
    Values,
    /// Erasable values, which need such a rulebook or format 7, so that their erasure is final.
    ErasableValues,
}

impl Protection {
    /// Returns what `operation` needs. A value counts as erasable once it has been salted.
    pub(super) fn needed_by(operation: &[u8]) -> Self {
        let decoded = Operation::from_bytes(operation).ok();
        let outline = decoded.as_ref().and_then(Operation::outline);
        let steps = steps(operation, outline.as_deref());

        let of_value = |value| match digest_in(without_epoch(value)) {
            Some(_) => Self::ErasableValues,
            None => Self::Values,
        };
        let values = steps.into_iter().filter_map(|(_, value)| value);
        values.map(of_value).max().unwrap_or(match decoded {
            None | Some(Operation::Transact(_) | Operation::Forget(_)) => Self::Basic,
            // A member must be able to say where its copy of a closed book is.
            Some(Operation::ConfirmClosing { .. }) => Self::Basic,
            Some(_) => Self::Spaces,
        })
    }

    /// Fails if a ledger with this protection cannot take an operation that has `needed`.
    fn require(self, needed: Self) -> Result<(), ClientError> {
        let (what, help) = match self {
            _ if needed <= self => return Ok(()),
            Self::Basic => ("the ledger's format is older than 6", UPGRADE_FORMAT),
            Self::Spaces => ("the ledger's rulebook has edition 1", UPGRADE_RULEBOOK),
            Self::Values | Self::ErasableValues => (
                "an erasure is not final on a ledger of format 6 without a rulebook",
                UPGRADE_EITHER,
            ),
        };

        let message = format!("{what}, so this write cannot be protected, and nothing was sent");
        let problem = Problem::new(422, ProblemCode::NeedsUpgrade, message, help);
        Err(ClientError::Refused { problem })
    }
}

/// What the members have said about the ledger's protection.
#[derive(Clone)]
struct Finding {
    /// The operations that were waiting for a failed request fail too, instead of timing out one
    /// after another.
    protection: Result<Protection, ClientError>,
    began_at: Instant,
    ended_at: Instant,
}

impl Finding {
    /// Returns whether this may decide on an operation that has `needed` since `asked_at`.
    fn serves(&self, needed: Protection, asked_at: Instant) -> bool {
        match self.protection {
            Ok(Protection::ErasableValues) => true,
            Ok(found) if needed <= found => asked_at < self.ended_at + SPACES_AGE,
            Ok(_) => asked_at <= self.began_at,
            Err(_) => asked_at < self.ended_at,
        }
    }
}

/// The newest [`Finding`] of a client and its clones.
pub(super) struct Findings {
    /// Whether the genesis file alone shows that no write needs an upgrade.
    is_settled: bool,
    /// A format that the ledger is known to have reached.
    format: AtomicU8,
    newest: Mutex<Option<Finding>>,
    /// It is held while the members are asked.
    turn: tokio::sync::Mutex<()>,
}

impl Findings {
    pub(super) fn new(rules: &TrustRoot, has_spaces: bool) -> Self {
        // A successor can have inherited a rulebook of edition 1.
        let has_no_past = rules.genesis().is_some_and(|genesis| {
            genesis.rules().has(Feature::FinalErasures) && genesis.successor_of.is_none()
        });

        Self {
            is_settled: !has_spaces || has_no_past,
            format: AtomicU8::new(
                rules
                    .genesis()
                    .map_or(0, |genesis| genesis.rules().format()),
            ),
            newest: Mutex::default(),
            turn: Default::default(),
        }
    }

    fn serving(&self, needed: Protection, asked_at: Instant) -> Option<Finding> {
        let newest = lock(&self.newest).clone();
        newest.filter(|finding| finding.serves(needed, asked_at))
    }
}

impl Client {
    /// Fails with the code `needs_upgrade` unless the ledger takes values. Every write checks that
    /// itself, so this is only for a program that wants to fail before it begins.
    pub async fn require_writable(&self) -> Result<(), ClientError> {
        let shared = &self.shared;
        shared.require(|| Protection::Values, Instant::now()).await
    }
}

impl Shared {
    /// Returns whether the ledger has `feature`. The members are asked only until it has.
    #[crate::compiled_once]
    pub(crate) async fn has_feature(&self, feature: Feature) -> Result<bool, ClientError> {
        let known = &self.guard.findings.format;
        if known.load(Ordering::Relaxed) >= feature.first_format() {
            return Ok(true);
        }

        let rules = self.new_answers(None).ledger_rules().await;
        let rules = rules.map_err(|error| error.into_client_error(self.options.limit))?;
        known.fetch_max(rules.format(), Ordering::Relaxed);
        Ok(rules.has(feature))
    }

    /// Fails if the ledger cannot protect `operation`, which a caller has passed at `asked_at`.
    pub(crate) async fn require_protection(
        self: &Arc<Self>,
        operation: &[u8],
        asked_at: Instant,
    ) -> Result<(), ClientError> {
        self.require(|| Protection::needed_by(operation), asked_at)
            .await
    }

    /// Fails unless the ledger has the protection that is `needed`. Most ledgers need no check, so
    /// it is computed only on demand.
    pub(super) async fn require(
        self: &Arc<Self>,
        needed: impl FnOnce() -> Protection,
        asked_at: Instant,
    ) -> Result<(), ClientError> {
        // A custom transport has no HTTP addresses, so it cannot look anything up.
        let findings = &self.guard.findings;
        if findings.is_settled || self.known_members().transport.doors().is_empty() {
            return Ok(());
        }
        let needed = needed();
        if needed == Protection::Basic {
            return Ok(());
        }

        let finding = match findings.serving(needed, asked_at) {
            Some(finding) => finding,
            None => {
                let shared = Arc::clone(self);
                let task = tokio::spawn(async move { shared.find(needed, asked_at).await });
                task.await.map_err(|_| ClientError::Closed)?
            }
        };
        finding.protection?.require(needed)
    }

    #[crate::compiled_once]
    async fn find(&self, needed: Protection, asked_at: Instant) -> Finding {
        let findings = &self.guard.findings;
        let _turn = findings.turn.lock().await;
        if let Some(finding) = findings.serving(needed, asked_at) {
            return finding;
        }

        let began_at = Instant::now();
        let protection = self.read_protection().await;
        let finding = Finding {
            protection: protection.map_err(|error| error.into_client_error(self.options.limit)),
            began_at,
            ended_at: Instant::now(),
        };
        lock(&findings.newest).insert(finding).clone()
    }

    async fn read_protection(&self) -> Result<Protection, AskError> {
        let source = || self.new_answers(None);
        let has_declarations = async || Ok(source().admission().await?.in_effect().is_some());
        let has_rulebook = async { source().has_rulebook().await };
        let rules = async { source().ledger_rules().await };

        let all = try_join3(rules, has_rulebook, has_declarations()).await;
        let (rules, has_rulebook, had_declarations) = match all {
            // Such a token leaves the check of the rulebook to the members.
            Err(error) if error.is_beyond_scopes() => (source().ledger_rules().await?, true, true),
            all => all?,
        };

        Ok(if !rules.has(Feature::Editions) {
            Protection::Basic
        } else if had_declarations || !has_rulebook && rules.has(Feature::FinalErasures) {
            Protection::ErasableValues
        } else if !has_rulebook {
            Protection::Values
        } else if has_declarations().await? {
            // The first rulebook has taken effect between the two reads.
            Protection::ErasableValues
        } else {
            Protection::Spaces
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consortium_application::kv;
    use consortium_records::{Condition, FieldSet, Proposal, Rules, Transaction, stand_in};

    use super::*;

    #[test]
    fn only_deletions_and_erasures_need_no_upgrade() {
        use Protection::{Basic, ErasableValues, Spaces, Values};
        let key = b"people/1";
        let put = |value: &[u8]| kv::Operation::Put { key, value }.to_bytes().unwrap();
        let encode = |operation: Operation| operation.to_bytes().unwrap();
        let deletion = Transaction::default().delete("a");
        let guarded = |condition| Operation::Transact(deletion.clone().only_if("a", condition));
        let proposal = Proposal::new(["bob".parse().unwrap()].into(), 60, deletion.clone());

        for (operation, needed) in [
            (kv::Operation::Delete { key }.to_bytes().unwrap(), Basic),
            (encode(Operation::Forget("a".into())), Basic),
            (encode(guarded(Condition::Version(1))), Basic),
            (encode(Operation::Propose(proposal)), Spaces),
            (
                encode(Operation::CreateSpace("a/".into(), Rules::default())),
                Spaces,
            ),
            (encode(guarded(Condition::Value(Bytes::new()))), Values),
            (put(b""), Values),
            (
                encode(Operation::Update(FieldSet::new(["a"], r#"{"n":1}"#).into())),
                Values,
            ),
            (put(&stand_in(key, &[1; 32], b"Ada")), ErasableValues),
        ] {
            assert_eq!(Protection::needed_by(&operation), needed, "{operation:?}");
        }
    }
}
