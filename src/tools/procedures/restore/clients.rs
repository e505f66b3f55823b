//! Gives a member's clients their old names and limits on a successor.
//!
//! A name request is valid on only one ledger, so each key must sign a new one: here if it is
//! local, and otherwise on its own machine. The list of former clients alone therefore grants
//! nothing.
//!
//! A client is removed from the list once it has its name, so that another run never brings back a
//! client that has been revoked since.
//!
//! The list is as old as the restored state. The company's later changes to its clients are read
//! from the records of `client_changes`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_blocks::Genesis;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::PredecessorState;
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_engine_client::Keystore;
use consortium_membership::register::{Act, NameRequest};

use super::former_clients::{FormerClient, FormerClients, ListError};
use crate::client_changes::{self, Change, Record};
use crate::client_rights::{LimitError, set_limit};
use crate::home::LocalKey;
use crate::ledger::{Ledger, RequestError};
use crate::procedure::{History, Next, Procedure, Reporter};
use crate::rights::{SwitchError, as_owner};

/// The list of former clients of one member's directory.
pub struct List {
    dir: PathBuf,
    path: PathBuf,
    former: FormerClients,
    genesis: Genesis,
}

/// The keys and rights that the company has taken from its clients since the restored state.
#[derive(Default)]
struct Taken {
    revoked: BTreeSet<String>,
    replaced: BTreeSet<String>,
    rights: Vec<(String, String)>,
}

/// The member, and what its operator has supplied.
pub struct Request<'a> {
    pub member: &'a str,
    pub identity: &'a SecretKey,
    /// The keystore with the records of the company's changes to its clients.
    pub keystore: Option<&'a Keystore>,
    /// The keys on this machine.
    pub local: Vec<LocalKey>,
    /// The name requests of other keys, each with the file that it was read from.
    pub name_requests: Vec<(PathBuf, Option<NameRequest>)>,
    /// The clients that are to get scopes afterwards.
    pub scoped: Vec<String>,
}

/// Each step has the name of a client, without its member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    SetLimit(String),
    Name(String),
    RemoveFromList(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The clients that this run has named, as `MEMBER/NAME`.
    pub restored: Vec<String>,
    /// The clients whose name request is missing, as `MEMBER/NAME`.
    pub waiting: Vec<String>,
    /// The clients that were revoked after the restored state, as `MEMBER/NAME`.
    pub revoked: Vec<String>,
    /// The application's rights that it must withdraw again, each after the name of its client.
    pub withdrawn: Vec<(String, String)>,
    /// The keys of all clients that the member has now, by their names without the member.
    pub keys: BTreeMap<String, PublicKey>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--may names '{name}', which is not a client of {member}")]
    UnknownName { name: String, member: String },
    #[error("{} is not the name request of a former client of {member}", path.display())]
    UnknownNameRequest { path: PathBuf, member: String },
    #[error("{signer}: {source}")]
    Limit {
        signer: String,
        source: Box<LimitError>,
    },
    #[error("the ledger refused to name {signer} with the code {code}")]
    Refused { signer: String, code: u16 },
    #[error("the response has no result")]
    Unreadable,
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    List(#[from] ListError),
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Rights(#[from] SwitchError),
}

#[derive(Debug)]
pub struct State {
    pub(super) member: String,
    /// The member's clients that are still on the list.
    pub(super) listed: Vec<Listed>,
    /// The names and keys so far. Its lists `waiting` and `revoked` are still empty.
    pub(super) progress: Outcome,
}

#[derive(Debug)]
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) is_revoked: bool,
    pub(super) has_limit: bool,
    pub(super) has_name_request: bool,
}

pub struct RestoreClients<'a> {
    ledger: &'a Ledger,
    member: &'a str,
    identity: &'a SecretKey,
    list: List,
    /// The name requests of the listed clients, by name.
    name_requests: BTreeMap<String, NameRequest>,
    revoked: BTreeSet<String>,
    progress: Outcome,
}

impl List {
    /// Reads the list beside the genesis file of the member in `dir`.
    pub fn read(dir: &Path) -> Result<Self, Error> {
        let genesis_file = member_dir::genesis_file(dir)?;
        let path = PredecessorState::clients_path(&genesis_file);
        // The member's settings choose this path, so its directory decides whose rights are used.
        let former = as_owner(dir, || FormerClients::read(&path))??;
        let genesis = as_owner(dir, || member_dir::read_genesis(&genesis_file))??;
        Ok(Self {
            dir: dir.into(),
            path,
            former,
            genesis,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Applies the limits in `records` to the member's listed clients. Returns the other changes.
    fn update(&mut self, member: &str, records: Vec<Record>) -> Taken {
        let mut taken = Taken::default();
        for Record { client, change, .. } in records {
            let Some(name) = client_of(member, &client).map(str::to_owned) else {
                continue;
            };

            match (change, self.former.0.get_mut(&client)) {
                (Change::Revoked(key), Some(listed)) if *listed.key() == key => {
                    taken.revoked.insert(name);
                }
                (Change::Replaced(key), Some(listed)) if *listed.key() == key => {
                    taken.replaced.insert(name);
                }
                (Change::Limit(limit), Some(listed)) => {
                    *listed = FormerClient::new(*listed.key(), limit);
                }
                (Change::Withdrawn(right), _) => taken.rights.push((name, right)),
                (
                    Change::Revoked(_)
                    | Change::Replaced(_)
                    | Change::Limit(_)
                    | Change::Granted(_),
                    _,
                ) => {}
            }
        }
        taken
    }
}

/// Returns the client's part of `signer`, if it is a client of `member`.
fn client_of<'a>(member: &str, signer: &'a str) -> Option<&'a str> {
    signer.strip_prefix(member)?.strip_prefix('/')
}

impl<'a> RestoreClients<'a> {
    /// Fails if `request` concerns a key or a name that is neither listed nor the member's client.
    pub async fn new(
        ledger: &'a Ledger,
        mut list: List,
        request: Request<'a>,
    ) -> Result<Self, Error> {
        let member = request.member;
        let records = match request.keystore {
            Some(keystore) => client_changes::since_restored_state(keystore, &list.genesis)?,
            None => Vec::new(),
        };
        let taken = list.update(member, records);

        let chain = ledger.chain().await?;
        let signers = ledger.signers().await?.signers;
        let own = |signer: &str, key: &PublicKey| Some((client_of(member, signer)?.into(), *key));
        let named = signers
            .iter()
            .filter_map(|signer| own(&signer.name, &signer.key));
        let keys: BTreeMap<String, PublicKey> = named.collect();
        let former = list.former.0.iter();
        let former = former.filter_map(|(signer, client)| own(signer, client.key()));
        let former: BTreeMap<String, PublicKey> = former.collect();

        let is_unknown = |name: &&String| !keys.contains_key(*name) && !former.contains_key(*name);
        if let Some(name) = request.scoped.iter().find(is_unknown) {
            return Err(Error::UnknownName {
                name: name.clone(),
                member: member.into(),
            });
        }

        let mut given = BTreeMap::new();
        for (path, name_request) in request.name_requests {
            let mut known = keys.values().chain(former.values());
            let Some(name_request) =
                name_request.filter(|name_request| known.any(|key| *key == name_request.key))
            else {
                let member = member.into();
                return Err(Error::UnknownNameRequest { path, member });
            };
            given.insert(name_request.key, name_request);
        }

        let name_requests = former.into_iter().filter_map(|(name, key)| {
            if taken.replaced.contains(&name) {
                return None;
            }

            // If an earlier release has replaced the key, only the name of its file shows that.
            let mut files = request.local.iter();
            let local = files.find(|local| local.secret.public() == key && !local.is_revoked());
            let made = local.map(|local| NameRequest::make(&chain, member, &name, &local.secret));
            Some((name, made.or(given.get(&key).copied())?))
        });
        Ok(Self {
            ledger,
            member,
            identity: request.identity,
            list,
            name_requests: name_requests.collect(),
            revoked: taken.revoked,
            progress: Outcome {
                keys,
                withdrawn: taken.rights,
                ..Outcome::default()
            },
        })
    }

    async fn name(&mut self, name: &str, signer: String) -> Result<(), Error> {
        let name_request = self.name_requests[name];
        let operation = Act::ListClient(name.into(), name_request).to_bytes();
        let submitted = self.ledger.submit(self.identity.clone(), operation.into());
        let code = submitted.await?.result.ok_or(Error::Unreadable)?.code;

        // The transaction of an interrupted run may have executed just before ours.
        if code != 0 && self.ledger.signers().await?.key_of(&signer) != Some(name_request.key) {
            return Err(Error::Refused { signer, code });
        }

        self.progress.keys.insert(name.into(), name_request.key);
        self.progress.restored.push(signer);
        Ok(())
    }
}

impl Procedure for RestoreClients<'_> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = !;
    type Outcome = Outcome;
    type Error = Error;

    async fn observe(&mut self, _: &History<Step, !>, _: Reporter<'_, !>) -> Result<State, Error> {
        let listed = self.list.former.0.iter().filter_map(|(signer, client)| {
            let name = client_of(self.member, signer)?;
            Some(Listed {
                name: name.into(),
                is_revoked: self.revoked.contains(name),
                has_limit: client.limit().is_some(),
                has_name_request: self.name_requests.contains_key(name),
            })
        });

        Ok(State {
            member: self.member.into(),
            listed: listed.collect(),
            progress: self.progress.clone(),
        })
    }

    fn next_step(
        state: &State,
        history: &History<Step, !>,
    ) -> Result<Next<Step, !, Outcome>, Error> {
        let mut outcome = state.progress.clone();
        for client in &state.listed {
            let name = client.name.clone();
            if outcome.keys.contains_key(&name) {
                return Ok(Next::Step(Step::RemoveFromList(name)));
            }
            if client.is_revoked {
                outcome.revoked.push(format!("{}/{name}", state.member));
                continue;
            }

            // Set the limit even without a name request, in case the name gets a key in another
            // way.
            let limit = Step::SetLimit(name.clone());
            if client.has_limit && !history.has_taken(&limit) {
                return Ok(Next::Step(limit));
            }
            if client.has_name_request {
                return Ok(Next::Step(Step::Name(name)));
            }
            outcome.waiting.push(format!("{}/{name}", state.member));
        }
        Ok(Next::Done(outcome))
    }

    async fn execute(&mut self, step: &Step, _: Reporter<'_, !>) -> Result<(), Error> {
        let (Step::SetLimit(name) | Step::Name(name) | Step::RemoveFromList(name)) = step;
        let signer = format!("{}/{name}", self.member);
        match step {
            Step::SetLimit(_) => {
                let limit = self.list.former.0[&signer].limit().cloned();
                let set = set_limit(self.ledger, self.identity, name, limit).await;
                set.map(drop).map_err(|source| Error::Limit {
                    signer,
                    source: Box::new(source),
                })
            }
            Step::Name(_) => self.name(name, signer).await,
            Step::RemoveFromList(_) => {
                let List {
                    dir, path, former, ..
                } = &mut self.list;
                former.0.remove(&signer);
                Ok(as_owner(dir, || former.write(path))??)
            }
        }
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}
