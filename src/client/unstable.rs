//! The parts on which our own crates build, above all the client of the business ledger. They are
//! not part of the public API, and can change in any release.

pub use crate::connect::batcher::{Answers, BATCH_MAX, Batcher, is_about_route};
pub use crate::connect::challenge::Attested;
pub use crate::connect::gather::{Next, Patience, Plan, Response, gather};
pub use crate::connect::hedge::Hedge;
pub use crate::connect::member_api::PATH_BYTES_MAX;
pub use crate::error::{bad_file, invalid, malformed, timed_out, unproved};
pub use crate::keystore::{IdStore, name_in_store, random_bytes, read_any_key, with_id_store};
pub use crate::mutex::lock;
pub use crate::read::certified::{ProofReader, take_query_proof, value_of_query};
pub use crate::read::freshness::State;
pub use crate::read::prover::{Prover, Request};
pub use crate::read::tail::{EventGate, with_gate};
pub use crate::read::withheld::since;
pub use crate::write::client::{Shared, next_result, shared_of};
pub use crate::write::ids::{ATTEMPTS_MAX, STALE_EPOCH_CODE, id_of_attempt};
pub use crate::write::known_members::KnownMembers;
pub use crate::write::result_quorum::TransactionResult;
pub use crate::write::retry::decision::{
    Fate, Likeness, Verdict, decide, depends_on_state, in_doubt,
};
pub use crate::write::retry::probe::{Execution, Recalled};
pub use crate::write::retry::trace::{Attempt, Trace};
pub use crate::write::route::Submission;
pub use crate::write::safeguard::{
    Checking, QueuedCheck, Safeguard, may_have_confidential_spaces, with_safeguard,
};
