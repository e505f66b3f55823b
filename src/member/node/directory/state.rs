//! Keeps the statements, their file and the API's gate in step with the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_api::Condition;
use consortium_api::access::{Gate, KeyHost};
use consortium_api::statements::{
    ClientGrant, Directory, DirectoryClient, DirectoryMember, host_of,
};
use consortium_committee::{MemberId, ViewId};
use consortium_crypto::{Digest, SecretKey, sha256};
pub use consortium_datadir::access::STATEMENTS_FILE;
use consortium_datadir::config::Config;
use consortium_membership::register::Register;
use consortium_net::PeerId;

use super::gossip::{Mail, Offer};
use super::roster::Roster;
use super::statement_set::{Rejected, StatementSet};
use crate::status::SharedStatus;
use crate::threads::identity::MemberIdentity;

/// How often other companies' changes are saved at most, so that they cannot keep the disk busy.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// The gate of an API that admits the ledger's keys, and its settings.
#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) gate: Arc<Gate>,
    pub(crate) settings: Config,
}

pub(super) struct State {
    identity: SecretKey,
    chain: Digest,
    path: PathBuf,
    statements: StatementSet,
    /// The register from which `roster` was derived.
    register: Option<Arc<Register>>,
    roster: Roster,
    offer: Offer,
    /// Whether it is known yet if the API admits keys.
    is_attached: bool,
    /// Whether the member has been level with a working committee since it started.
    has_caught_up: bool,
    admission: Option<Admission>,
    /// The statements' version, the view and the URL in force, unless the roster has changed.
    applied: Option<(u64, ViewId, Option<String>)>,
    saved_version: u64,
    /// The earliest time of the next attempt to save the statements.
    next_save: Instant,
    /// This member's own statements. This may be their only copy, so a change is saved at once.
    own_texts: String,
    save_error: Option<String>,
    lacks_url: bool,
    /// The digest of each connected peer's latest summary, and the number of its summaries.
    peers: BTreeMap<PeerId, (Digest, usize)>,
    /// The peers that need our summary, because they may have statements that we lack.
    differing: BTreeSet<PeerId>,
}

impl State {
    /// Reads the file. If it is missing or damaged, the peers supply the statements again.
    pub(super) fn load(dir: &Path, who: &MemberIdentity) -> Self {
        let path = dir.join(STATEMENTS_FILE);
        let chain = who.chain;
        let json = std::fs::read(&path).unwrap_or_default();
        let texts: Vec<String> = serde_json::from_slice(&json).unwrap_or_default();

        Self {
            identity: who.identity.clone(),
            chain,
            path,
            statements: StatementSet::load(chain, &texts),
            register: None,
            roster: Roster::default(),
            offer: Offer::default(),
            is_attached: false,
            has_caught_up: false,
            admission: None,
            applied: None,
            saved_version: 0,
            next_save: Instant::now(),
            own_texts: String::new(),
            save_error: None,
            lacks_url: false,
            peers: BTreeMap::new(),
            differing: BTreeSet::new(),
        }
    }

    pub(super) fn attach(&mut self, admission: Option<Admission>) {
        self.is_attached = true;
        self.admission = admission;
        self.applied = None;
    }

    pub(super) fn detach(&mut self) {
        self.is_attached = false;
        if let Some(admission) = self.admission.take() {
            admission.gate.suspend_keys();
        }
        self.save();
    }

    pub(super) fn add(&mut self, text: &str) -> Result<(), Rejected> {
        self.statements.add(text, &self.roster)
    }

    pub(super) fn receive(&mut self, mail: &Mail) {
        mail.deliver(&mut self.statements, &self.roster);
    }

    pub(super) fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Records the summary of `peer`, and returns the frame with the statements that it lacks.
    pub(super) fn respond(&mut self, peer: PeerId, summary: &[u8]) -> Option<Bytes> {
        let digest = sha256(&[summary]);
        let old = self.peers.get(&peer).copied();
        let turn = old.map_or(0, |(_, turn)| turn.wrapping_add(1));
        self.peers.insert(peer, (digest, turn));

        // If every differing summary got one in return, two members could keep each other busy.
        let ours = self.offer.summary();
        let is_new = old.is_none_or(|(previous, _)| previous != digest);
        if ours != summary && (is_new || ours.is_empty()) {
            self.differing.insert(peer);
        }

        self.offer.respond(summary, turn)
    }

    pub(super) fn take_differing(&mut self) -> BTreeSet<PeerId> {
        std::mem::take(&mut self.differing)
    }

    pub(super) fn retain_peers(&mut self, is_connected: impl Fn(&PeerId) -> bool) {
        self.peers.retain(|peer, _| is_connected(peer));
    }

    /// Applies the changes of the ledger and of the statements since the previous call.
    pub(super) fn update(&mut self, status: &SharedStatus) {
        let (height, register) = status.register();
        let is_same_register = self
            .register
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &register));
        if !is_same_register {
            // A view change replaces the register, but need not visit thousands of names.
            let known = self.register.as_ref();
            if !known.is_some_and(|known| known.has_same_signers(&register)) {
                self.roster = Roster::of(height, &register);
            }
            self.applied = None;
            self.register = Some(Arc::clone(&register));
        }
        self.roster.height = height;

        let key = self.identity.public();
        let view = status.view().id();
        let me = MemberId::of(&key);
        let is_member = self.roster.is_voter(&key) && status.removal().is_none();
        let own = if is_member {
            self.admission.as_ref().zip(register.get(&me))
        } else {
            None
        };
        let url = own
            .map(|(admission, member)| admission.settings.api_url_for(&member.address))
            .filter(|url| host_of(url).is_some());
        self.lacks_url = own.is_some() && url.is_none();

        let takes_part = url.is_some() || self.statements.address(&key).is_some();
        let is_current = takes_part && self.is_current(status);
        let url = if is_current { url } else { None };
        if self.is_attached && is_member && is_current {
            self.statements.publish(url.clone(), &self.identity, height);
        }

        if self.applied != Some((self.statements.version(), view, url.clone())) {
            for (client, scopes) in self.statements.inherit(&self.identity, &self.roster) {
                tracing::warn!(
                    client,
                    scopes,
                    "kept the scopes that the previous identity granted"
                );
            }

            self.statements.prune(&self.roster);
            self.offer = Offer::of(&self.statements, &self.roster);
            self.admit(view, url.clone());
            self.applied = Some((self.statements.version(), view, url));

            let own = self
                .statements
                .texts()
                .filter(|(issuer, _)| **issuer == key);
            let own: String = own.map(|(_, text)| text).collect();
            if own != self.own_texts {
                self.own_texts = own;
                self.next_save = Instant::now();
            }
        }

        if self.next_save <= Instant::now() {
            self.save();
        }
    }

    /// Returns false while the member executes old blocks after its start. It would otherwise admit
    /// keys that have since been revoked, and publish an address that it had long ago.
    fn is_current(&mut self, status: &SharedStatus) -> bool {
        if self.has_caught_up {
            return true;
        }

        let is_live = status.condition().0 == Condition::Live;
        let is_level = status.behind().is_none();
        self.has_caught_up = is_live && is_level;
        is_level
    }

    fn admit(&self, view: ViewId, url: Option<String>) {
        let Some(Admission { gate, settings }) = &self.admission else {
            return;
        };
        let Some(url) = url else {
            return gate.suspend_keys();
        };

        let host = KeyHost::new(self.identity.clone(), self.chain, view, url);
        let rate = NonZeroU32::new(settings.api_company_rate);
        gate.admit_keys(host, self.statements.keys(&self.roster), rate);
    }

    fn save(&mut self) {
        if self.saved_version == self.statements.version() {
            return;
        }

        let texts: Vec<&str> = self.statements.texts().map(|(_, text)| text).collect();
        let json = serde_json::to_vec_pretty(&texts).expect("texts should serialize to JSON");
        let saved = consortium_util::fs::replace_file(&self.path, &json);

        self.next_save = Instant::now() + SAVE_EVERY;
        self.save_error = saved.err().map(|error| error.to_string());
        if self.save_error.is_none() {
            self.saved_version = self.statements.version();
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let unsaved = self.save_error.iter().map(|error| {
            let path = self.path.display();
            format!("cannot save the clients' scopes in {path}: {error}. Make it writable")
        });
        let no_url = "the API admits no keys, because this member has no address on the ledger. \
                      Set api_url in member.toml";

        unsaved
            .chain(self.lacks_url.then(|| no_url.into()))
            .collect()
    }

    pub(super) fn list(&self) -> Directory {
        let ours = sha256(&[&self.offer.summary()]);
        let voters = self
            .roster
            .members
            .iter()
            .filter(|(_, member)| member.has_vote);
        let members = voters.map(|(identity, member)| {
            let address = self.statements.address(identity);
            let theirs = self.peers.get(&MemberId::of(identity).0);
            let is_me = *identity == self.identity.public();

            let mut entry = DirectoryMember::new(member.name.clone(), *identity);
            entry.url = address.and_then(|address| address.claims.url.clone());
            entry.statement = address.map(|address| address.text.clone());
            entry.is_in_sync = theirs
                .map(|(digest, _)| *digest == ours)
                .or(is_me.then_some(true));
            entry
        });

        let clients = self.roster.clients.iter().map(|(key, client)| {
            let grant = self.statements.grant(key, client.since);
            let mut entry = DirectoryClient::new(client.name.clone(), *key, client.since);
            entry.may = grant.and_then(ClientGrant::scopes);
            entry.writes.clone_from(&client.writes);
            entry.serial = grant.map_or(0, |grant| grant.serial);
            entry
        });

        let mut members = Vec::from_iter(members);
        let mut clients = Vec::from_iter(clients);
        members.sort_by(|a, b| a.name.cmp(&b.name));
        clients.sort_by(|a, b| a.name.cmp(&b.name));
        Directory::new(self.roster.height, members, clients)
    }
}
