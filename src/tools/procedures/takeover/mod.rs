//! Continues a member under a new identity key in a second process.
//!
//! [`prepare`] only fills the new directory. The procedure [`Claim`] moves the seat, once the new
//! process has checked its files and opened its ports. Until then, the old member keeps voting.
//! The procedure of `identity` then finishes the replacement in the new directory.

mod directory;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_api::Membership;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, SecretKey};
use consortium_datadir::keys::{self, KeyError, succession};
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_membership::register::{Operation, Refusal};

pub use self::directory::{Event, PrepareError, prepare};
use self::directory::{PLAN_FILE, Plan};
use crate::handover::Handover;
use crate::ledger::{Ledger, RequestError};
use crate::members::{address_of, entry};
use crate::procedure::{self, Procedure, Reporter};
use crate::votes::{self, VoteError};
use crate::{scopes, setup};

type History = procedure::History<Step, !>;
type Next = procedure::Next<Step, !, ()>;

#[derive(Clone, Debug)]
pub struct State {
    old: MemberId,
    new: MemberId,
    /// The address of the new process.
    address: String,
    /// The members at the start of the run.
    list: Membership,
    has_plan: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    SaveContacts,
    SaveGrants,
    PrepareHandover,
    AnnounceIdentity,
    AnnounceAddress,
    RemovePlan,
}

/// `E` is the error of the [`Handover`].
#[derive(Debug, thiserror::Error)]
pub enum Error<E = !> {
    #[error("{dir} is not completely prepared")]
    Unprepared { dir: PathBuf },
    /// The ledger has refused the new identity, so the old member keeps its seat.
    #[error("{refusal}")]
    Refused { refusal: Refusal },
    #[error(transparent)]
    Scopes(#[from] scopes::Error),
    #[error("{0}")]
    Handover(E),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Vote(#[from] VoteError),
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Key(#[from] KeyError),
}

fn next_step(state: &State, history: &History) -> Next {
    if !state.has_plan {
        return Next::Done(());
    }

    let mut steps = vec![Step::SaveContacts];

    // The old key needs the member's name to pass on its grants and to prepare the handover.
    let own = entry(&state.list, state.new);
    if own.is_none() {
        steps.extend([
            Step::SaveGrants,
            Step::PrepareHandover,
            Step::AnnounceIdentity,
        ]);
    }

    // The new identity inherits the old one's address.
    let listed = own.or(entry(&state.list, state.old));
    if listed.is_none_or(|member| address_of(member) != state.address) {
        steps.push(Step::AnnounceAddress);
    }

    let left = steps.into_iter().find(|step| !history.has_taken(step));
    Next::Step(left.unwrap_or(Step::RemovePlan))
}

/// Returns whether the member in `dir` has yet to take over a seat.
pub fn is_pending(dir: &Path) -> bool {
    dir.join(PLAN_FILE).exists()
}

/// A directory that [`prepare`] has filled.
pub struct Prepared<'a> {
    dir: &'a Path,
    plan: Plan,
    old: SecretKey,
}

impl<'a> Prepared<'a> {
    pub fn load(dir: &'a Path) -> Result<Self, Error> {
        let plan = serde_json::from_str(&member_dir::read_text(&dir.join(PLAN_FILE))?).ok();
        match plan.zip(succession::previous(dir)?) {
            Some((plan, old)) => Ok(Self { dir, plan, old }),
            None => Err(Error::Unprepared { dir: dir.into() }),
        }
    }

    /// Returns the old member's directory, which says how to reach its API.
    pub fn old_dir(&self) -> &Path {
        &self.plan.from
    }
}

/// The procedure that moves the seat to a prepared directory.
pub struct Claim<'a, H> {
    ledger: &'a Ledger,
    handover: H,
    dir: &'a Path,
    chain: Digest,
    old: SecretKey,
    new: SecretKey,
    state: State,
}

impl<'a, H: Handover> Claim<'a, H> {
    /// Reads the membership list and the new key.
    pub async fn new(
        ledger: &'a Ledger,
        handover: H,
        prepared: Prepared<'a>,
    ) -> Result<Self, Error<H::Error>> {
        let Prepared { dir, plan, old } = prepared;
        let list = ledger.last_known_membership(false).await?;
        let new = keys::identity(dir)?;

        let state = State {
            old: MemberId::of(&old.public()),
            new: MemberId::of(&new.public()),
            address: plan.address,
            list,
            has_plan: true,
        };
        Ok(Self {
            ledger,
            handover,
            dir,
            chain: ledger.chain().await?,
            old,
            new,
            state,
        })
    }

    async fn announce_identity(&self) -> Result<(), Error<H::Error>> {
        let proof = member_dir::admission(self.dir, &self.chain)?;
        let operation = Operation::Identity(self.new.public(), proof);

        match votes::submit_signed(self.ledger, self.old.clone(), &operation).await {
            Ok(_) => Ok(()),
            Err(VoteError::Refused { refusal, .. }) => Err(Error::Refused { refusal }),
            Err(error) => Err(error.into()),
        }
    }
}

impl<H: Handover> Procedure for Claim<'_, H> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = !;
    type Outcome = ();
    type Error = Error<H::Error>;

    async fn observe(&mut self, _: &History, _: Reporter<'_, !>) -> Result<State, Self::Error> {
        self.state.has_plan = is_pending(self.dir);
        Ok(self.state.clone())
    }

    fn next_step(state: &State, history: &History) -> Result<Next, Self::Error> {
        Ok(next_step(state, history))
    }

    async fn execute(&mut self, step: &Step, _: Reporter<'_, !>) -> Result<(), Self::Error> {
        let ledger = self.ledger;
        match step {
            Step::SaveContacts => setup::save_contacts(self.dir, self.chain, &self.state.list)?,
            Step::SaveGrants => scopes::hand_over(ledger, &self.old, self.dir).await?,
            Step::PrepareHandover => {
                let report = &mut drop;
                let prepared = self
                    .handover
                    .prepare(ledger, &self.old, &self.old, &self.new, report);
                prepared.await.map_err(Error::Handover)?;
            }
            Step::AnnounceIdentity => self.announce_identity().await?,
            Step::AnnounceAddress => {
                let operation = Operation::Address(self.state.address.clone());
                votes::submit_signed(ledger, self.new.clone(), &operation).await?;
            }
            Step::RemovePlan => {
                let path = self.dir.join(PLAN_FILE);
                fs::remove_file(&path).map_err(FileError::at(&path))?;
            }
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}

#[cfg(test)]
mod tests;
