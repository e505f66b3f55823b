//! The files that an operator's commands share with the running desk: links, tokens and people.
//!
//! A link or a token is a file that is named after the digest of its secret, so the directory
//! grants no access to somebody who can only read it. The desk looks at the file for every request,
//! so a removal takes effect at once. A pseudonym is a keyed digest of the person's identity, and a
//! file with the person's name resolves it. A person can have several names on the ledger, but has
//! only one [`Membership`].
//!
//! The operator erases a person by deleting that file, which counts as a sign-out. The name on the
//! ledger stays reserved by a second file, which has only a keyed digest of its holder.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consortium_client::is_invisible;
use consortium_crypto::sha256;
use consortium_records::{PERSON_BYTES_MAX, is_person};
use consortium_util::fs::{FileMode, create_then_rename, draft_path, sync_parent};
use consortium_util::fs::{replace_file, write_then_rename};
use ring::hmac;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

use super::caller::{Caller, Credential, Identity, provider_subject_start, token_subject};
use super::known_tokens::KnownTokens;
use crate::config::{ALL_SPACES, Config, Grant, Registration};
use crate::spaces::ActiveRulebook;
use crate::store::{now_s, random};

/// How long a link works by default.
pub const LINK_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// A link is as good as a password, and stays in the mailbox to which it was sent.
const LINK_DAYS_MAX: u64 = 7;

/// Joins the two people who have approved an agreement.
pub(crate) const PEOPLE_JOINT: &str = "+";

pub(crate) const LINKS: &str = "links";
const TOKENS: &str = "tokens";
const PEOPLE: &str = "people";
// These two are inside `PEOPLE`, so that a backup of the people includes them.
const RESERVED: &str = "people/reserved";
pub(crate) const SUBSCRIPTIONS: &str = "people/email";
const MEMBERSHIPS: &str = "memberships";
const SIGN_OUTS: &str = "sign-outs";
const PSEUDONYM_KEY: &str = "pseudonyms.key";
const ADDRESS: &str = "address";
const SPACES: &str = "spaces.json";

/// How the secret of every token begins.
pub(crate) const TOKEN_START: &str = "desk_";

const PSEUDONYM_START: &str = "p-";
/// With 48 bits, a company of 10,000 people has a collision with a probability of 2 in 10 million.
const PSEUDONYM_BYTES: usize = 6;

/// The directory of one desk.
#[derive(Clone, Debug)]
pub struct Files {
    dir: PathBuf,
    known_tokens: Arc<KnownTokens>,
}

/// A program's name and rights.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Token {
    /// The name, which the ledger records with the program's writes.
    pub name: String,
    /// The spaces that it may read.
    pub read: BTreeSet<String>,
    /// The spaces in which it may write.
    pub write: BTreeSet<String>,
    /// The spaces whose agreements it may approve.
    pub approve: BTreeSet<String>,
    /// The fields that it may not see, each as `SPACE.FIELD`.
    #[serde(default)]
    pub hide: BTreeSet<String>,
    /// When it stops working, in seconds since the Unix epoch.
    pub expires_s: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct SignInLink {
    identity: Identity,
    expires_s: u64,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Person {
    name: String,
    subject: String,
}

/// A person's groups, as their latest link or their latest sign-in at the provider has stated them.
#[derive(Serialize, Deserialize)]
pub(crate) struct Membership {
    pub(crate) groups: Vec<String>,
    /// If this is set, the groups are the provider's, and count only under this registration.
    pub(crate) registration: Option<Registration>,
}

impl Token {
    fn into_grant(self) -> Grant {
        Grant {
            read: self.read,
            write: self.write,
            approve: self.approve,
            hide: self.hide,
            administer: false,
        }
    }
}

impl Membership {
    /// Returns the desk's groups that the settings give the person.
    fn groups_under(self, config: &Config) -> BTreeSet<String> {
        if self.registration.is_none() {
            return BTreeSet::from_iter(self.groups);
        }
        if self.registration != config.registration() {
            return BTreeSet::new();
        }

        let mapping = config.provider_groups();
        let mapped = self.groups.iter().filter_map(|group| mapping.get(group));
        mapped.flatten().cloned().collect()
    }
}

impl Files {
    /// Returns the files in `dir`, after creating those that are missing.
    ///
    /// # Errors
    ///
    /// Fails if the directory is not writable.
    pub fn open(dir: &Path) -> io::Result<Self> {
        // Root would create files that the desk cannot read.
        if dir.metadata()?.uid() != rustix::process::geteuid().as_raw() {
            let reason = "it belongs to another user, so run this command as that user";
            return Err(io::Error::other(reason));
        }

        for name in [
            LINKS,
            TOKENS,
            PEOPLE,
            RESERVED,
            SUBSCRIPTIONS,
            MEMBERSHIPS,
            SIGN_OUTS,
        ] {
            let mut builder = DirBuilder::new();
            builder.recursive(true).mode(0o700).create(dir.join(name))?;
        }

        Ok(Self {
            dir: dir.to_owned(),
            known_tokens: Arc::default(),
        })
    }

    /// Returns whether a desk has run with this directory, or with the one that it is a backup of.
    pub(crate) fn has_pseudonym_key(&self) -> bool {
        self.dir.join(PSEUDONYM_KEY).exists()
    }

    /// Creates the key unless it exists. The caller must have locked the desk's store.
    pub(crate) fn create_pseudonym_key(&self) -> io::Result<()> {
        if self.has_pseudonym_key() {
            return Ok(());
        }

        let path = self.dir.join(PSEUDONYM_KEY);
        let key = hex::encode(random::<32>());
        let draft = draft_path(&path);
        create_then_rename(&draft, &path, key.as_bytes(), FileMode::OwnerOnly)
    }

    /// Returns a link with which the person `name` can sign in once within `lifetime`. The ledger
    /// records `public_name`, or else a pseudonym. The `groups` replace the person's earlier ones.
    ///
    /// # Errors
    ///
    /// Fails if the desk has never run, or if a name or the lifetime is invalid.
    pub fn add_link(
        &self,
        name: &str,
        public_name: Option<&str>,
        groups: &[String],
        lifetime: Duration,
    ) -> io::Result<String> {
        let address = fs::read_to_string(self.dir.join(ADDRESS)).map_err(|error| {
            io::Error::new(error.kind(), "the desk has not run yet, so start it first")
        })?;
        public_name.map(check_public_name).transpose()?;
        if name.trim().is_empty() {
            return Err(invalid("the person's name is empty"));
        }
        if lifetime.as_secs() > LINK_DAYS_MAX * 86_400 {
            return Err(invalid(&format!(
                "a link can work for at most {LINK_DAYS_MAX} days"
            )));
        }

        for (path, link) in self.all::<SignInLink>(LINKS)? {
            if link.expires_s <= now_s() {
                fs::remove_file(path).ok();
            }
        }

        let subject = link_subject(name);
        public_name
            .map(|name| self.require_free(name, &subject))
            .transpose()?;
        let membership = Membership {
            groups: groups.to_vec(),
            registration: None,
        };
        let link = SignInLink {
            identity: self.identify(subject, name, public_name, &membership)?,
            expires_s: now_s().saturating_add(lifetime.as_secs()),
        };
        let code = hex::encode(random::<32>());
        write(&self.path_of(LINKS, &code), &link)?;
        Ok(format!("{}/#sign-in={code}", address.trim()))
    }

    /// Creates a token, and returns its secret. Several tokens can have one name, so that a program
    /// can change to a new one without interruption.
    ///
    /// # Errors
    ///
    /// Fails if the ledger could not record its name.
    pub fn add_token(&self, token: &Token) -> io::Result<String> {
        check_public_name(&token.name)?;
        if token.hide.iter().any(|path| !path.contains('.')) {
            return Err(invalid("a hidden field must be written as SPACE.FIELD"));
        }

        // The name stays taken after the token is removed, because its writes stay on the ledger.
        let holder = Person {
            name: token.name.clone(),
            subject: token_subject(&token.name),
        };
        self.require_free(&holder.name, &holder.subject)?;
        self.save_person(&holder.name, &holder)?;

        let secret = format!("{TOKEN_START}{}", hex::encode(random::<32>()));
        write(&self.path_of(TOKENS, &secret), token)?;
        Ok(secret)
    }

    /// Returns the spaces of `token` that the rulebook lacked when the desk last reviewed it.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable.
    pub fn unknown_spaces<'t>(&self, token: &'t Token) -> io::Result<BTreeSet<&'t String>> {
        let Some(known) = read::<Vec<String>>(&self.dir.join(SPACES))? else {
            return Ok(BTreeSet::new());
        };

        let named = token.read.iter().chain(&token.write).chain(&token.approve);
        let unknown = named.filter(|name| *name != ALL_SPACES && !known.contains(name));
        Ok(unknown.collect())
    }

    pub(crate) fn save_spaces(&self, rulebook: &ActiveRulebook) -> io::Result<()> {
        let names = Vec::from_iter(rulebook.spaces().iter().map(|space| &space.name));
        write(&self.dir.join(SPACES), &names)
    }

    /// Returns the tokens, each with a short id, in the order of their names.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable.
    pub fn tokens(&self) -> io::Result<Vec<(String, Token)>> {
        let all = self.all::<Token>(TOKENS)?.into_iter();
        let mut tokens = Vec::from_iter(all.map(|(path, token)| (short_id(&path), token)));
        tokens.sort_by(|one, other| (&one.1.name, &one.0).cmp(&(&other.1.name, &other.0)));
        Ok(tokens)
    }

    /// Removes the tokens with this name or id, and returns their number.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or cannot be removed.
    pub fn remove_tokens(&self, name_or_id: &str) -> io::Result<usize> {
        let mut count = 0;
        for (path, token) in self.all::<Token>(TOKENS)? {
            if token.name == name_or_id || short_id(&path) == name_or_id {
                fs::remove_file(&path)?;
                sync_parent(&path)?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Returns the name on the ledger and the real name of everybody who has had access.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable.
    pub fn people(&self) -> io::Result<Vec<(String, String)>> {
        let all = self.all::<Person>(PEOPLE)?.into_iter();
        let mut people = Vec::from_iter(all.map(|(path, person)| (stem(&path), person.name)));
        people.sort();
        Ok(people)
    }

    /// Ends the sessions and the unused links of the people with this real name or name on the
    /// ledger, and returns the number of those people.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or cannot be written.
    pub fn sign_out(&self, name: &str) -> io::Result<usize> {
        let mut subjects = BTreeSet::new();
        for (path, person) in self.all::<Person>(PEOPLE)? {
            if link_subject(&person.name) == link_subject(name) || stem(&path) == name {
                subjects.insert(person.subject);
            }
        }

        for subject in &subjects {
            self.sign_out_subject(subject)?;
        }
        Ok(subjects.len())
    }

    pub(crate) fn sign_out_subject(&self, subject: &str) -> io::Result<()> {
        for (path, link) in self.all::<SignInLink>(LINKS)? {
            if link.identity.subject == subject {
                fs::remove_file(path)?;
            }
        }

        let count = self.sign_outs(subject)? + 1;
        write(&self.path_of(SIGN_OUTS, subject), &count)?;
        self.remove_subscription(subject)
    }

    /// Returns a person with their present rights. It returns `None` if they have no group, or have
    /// been erased, or have been signed out since their count was `sign_outs`.
    pub(crate) fn person(
        &self,
        identity: &Identity,
        sign_outs: u64,
        config: &Config,
    ) -> io::Result<Option<Caller>> {
        // This comes first, because an erased person who returns is signed out before their file
        // is written.
        let Some(known) = read::<Person>(&self.person_path(&identity.person))? else {
            return Ok(None);
        };
        let Some(membership) = self.membership(&identity.subject)? else {
            return Ok(None);
        };

        let groups = membership.groups_under(config);
        if groups.is_empty() || self.sign_outs(&identity.subject)? != sign_outs {
            return Ok(None);
        }
        Ok(Some(Caller {
            identity: identity.clone(),
            name: known.name,
            grant: config.grant_of(&groups),
            groups,
            sign_outs,
            credential: Credential::Record,
        }))
    }

    pub(crate) fn membership(&self, subject: &str) -> io::Result<Option<Membership>> {
        read(&self.path_of(MEMBERSHIPS, subject))
    }

    pub(crate) fn save_membership(&self, subject: &str, membership: &Membership) -> io::Result<()> {
        write(&self.path_of(MEMBERSHIPS, subject), membership)
    }

    pub(crate) fn subscription<T: DeserializeOwned>(&self, subject: &str) -> io::Result<Option<T>> {
        read(&self.path_of(SUBSCRIPTIONS, subject))
    }

    pub(crate) fn save_subscription(
        &self,
        subject: &str,
        value: &impl Serialize,
    ) -> io::Result<()> {
        write(&self.path_of(SUBSCRIPTIONS, subject), value)
    }

    pub(crate) fn remove_subscription(&self, subject: &str) -> io::Result<()> {
        let path = self.path_of(SUBSCRIPTIONS, subject);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_parent(&path)),
        }
    }

    /// Returns whether the operator has deleted the file of this person.
    pub(crate) fn is_erased(&self, identity: &Identity) -> io::Result<bool> {
        let is_program = identity.subject == token_subject(&identity.person);
        Ok(!is_program && !self.person_path(&identity.person).try_exists()?)
    }

    /// Returns the subject of every person and program, with the rights of the person or of each of
    /// the program's tokens.
    pub(crate) fn grants_by_subject(
        &self,
        config: &Config,
    ) -> io::Result<BTreeMap<String, Vec<Grant>>> {
        let mut all = BTreeMap::new();
        for (_, person) in self.all::<Person>(PEOPLE)? {
            let membership = self.membership(&person.subject)?;
            let grant = membership.map(|own| config.grant_of(&own.groups_under(config)));
            all.insert(person.subject, Vec::from_iter(grant));
        }
        for (_, token) in self.all::<Token>(TOKENS)? {
            let grants = all.entry(token_subject(&token.name)).or_default();
            grants.push(token.into_grant());
        }
        Ok(all)
    }

    /// Deletes the links, groups and addresses of the people whose files the operator has deleted.
    pub(crate) fn remove_erased_people(&self) -> io::Result<()> {
        for (path, link) in self.all::<SignInLink>(LINKS)? {
            if self.is_erased(&link.identity)? {
                fs::remove_file(path)?;
            }
        }

        // A person's file is written before their membership, so this order spares a new person.
        let mut files = self.all::<IgnoredAny>(MEMBERSHIPS)?;
        files.extend(self.all(SUBSCRIPTIONS)?);
        let mut orphans = BTreeSet::from_iter(files.into_iter().map(|(path, _)| path));
        for (_, person) in self.all::<Person>(PEOPLE)? {
            orphans.remove(&self.path_of(MEMBERSHIPS, &person.subject));
            orphans.remove(&self.path_of(SUBSCRIPTIONS, &person.subject));
        }
        orphans.into_iter().try_for_each(fs::remove_file)
    }

    /// Returns how the subjects of the people of `issuer` begin. Pseudonyms derive from subjects,
    /// so these keep their spelling if the issuer gains or loses a trailing slash.
    pub(crate) fn subject_start(&self, issuer: &str) -> io::Result<String> {
        let people = self.all::<Person>(PEOPLE)?;
        for spelling in [issuer, issuer.trim_end_matches('/'), &format!("{issuer}/")] {
            let start = provider_subject_start(spelling);
            if people
                .iter()
                .any(|(_, person)| person.subject.starts_with(&start))
            {
                return Ok(start);
            }
        }
        Ok(provider_subject_start(issuer))
    }

    /// Returns how often the operator has signed a person out. A session ends when that changes.
    pub(crate) fn sign_outs(&self, subject: &str) -> io::Result<u64> {
        Ok(read(&self.path_of(SIGN_OUTS, subject))?.unwrap_or(0))
    }

    pub(crate) fn save_address(&self, origin: &str) -> io::Result<()> {
        replace_file(&self.dir.join(ADDRESS), format!("{origin}\n").as_bytes())
    }

    /// Updates a person's record, and returns their identity. A `public_name` that the ledger
    /// cannot record is replaced with a pseudonym.
    pub(crate) fn identify(
        &self,
        subject: String,
        name: &str,
        public_name: Option<&str>,
        membership: &Membership,
    ) -> io::Result<Identity> {
        // A name that another person has had would put the blame on them.
        let mut chosen = public_name.filter(|name| check_public_name(name).is_ok());
        if let Some(name) = chosen
            && self.is_taken(name, &subject)?
        {
            chosen = None;
        }

        let person = match chosen {
            Some(name) => name.to_owned(),
            None => self.pseudonym(&subject)?,
        };
        let known = Person {
            name: name.to_owned(),
            subject: subject.clone(),
        };
        self.save_person(&person, &known)?;
        self.save_membership(&subject, membership)?;
        Ok(Identity { subject, person })
    }

    /// Returns the real names behind what the ledger has recorded for a key of our company.
    pub(crate) fn resolve(&self, recorded: &str) -> Option<String> {
        let mut names = Vec::new();
        for person in recorded.split(PEOPLE_JOINT) {
            // The text becomes part of a path.
            if !is_person(person) {
                return None;
            }
            let known = read::<Person>(&self.person_path(person)).ok()??;
            if known.subject == token_subject(person) {
                return None;
            }
            names.push(known.name);
        }
        Some(names.join(" and "))
    }

    /// Uses up a link. Of several requests, only the one that removes the file gets its identity.
    pub(crate) fn take_link(&self, code: &str) -> io::Result<Option<Identity>> {
        let path = self.path_of(LINKS, code);
        let Some(link) = read::<SignInLink>(&path)? else {
            return Ok(None);
        };

        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            removed => removed?,
        }
        sync_parent(&path)?;

        let is_valid = now_s() < link.expires_s && !self.is_erased(&link.identity)?;
        Ok(is_valid.then_some(link.identity))
    }

    /// Returns the program whose token has `secret`, unless that has expired or been removed.
    pub(crate) fn program(&self, secret: &str) -> io::Result<Option<Caller>> {
        let path = self.path_of(TOKENS, secret);
        let Some(token) = self.known_tokens.get(&path, read)? else {
            return Ok(None);
        };
        if token.expires_s.is_some_and(|expiry| expiry <= now_s()) {
            return Ok(None);
        }

        Ok(Some(Caller {
            identity: Identity {
                subject: token_subject(&token.name),
                person: token.name.clone(),
            },
            name: token.name.clone(),
            groups: BTreeSet::new(),
            sign_outs: 0,
            credential: Credential::Token(secret.to_owned()),
            grant: token.into_grant(),
        }))
    }

    /// Saves who is behind the name `person` on the ledger, and reserves that name.
    fn save_person(&self, person: &str, known: &Person) -> io::Result<()> {
        let path = self.person_path(person);
        let saved = read::<Person>(&path)?;
        let reservation = self.reservation_path(person);
        let is_reserved = reservation.try_exists()?;

        // If an erased person returns, their earlier sessions, links and approvals must not.
        if is_reserved && saved.is_none() {
            self.sign_out_subject(&known.subject)?;
        }

        if saved.as_ref() != Some(known) {
            write(&path, known)?;
        }
        if !is_reserved {
            write(&reservation, &self.holder(person, &known.subject)?)?;
        }
        Ok(())
    }

    /// Returns whether the ledger may have recorded `name` for somebody other than `subject`.
    fn is_taken(&self, name: &str, subject: &str) -> io::Result<bool> {
        if let Some(known) = read::<Person>(&self.person_path(name))? {
            return Ok(known.subject != subject);
        }

        match read::<String>(&self.reservation_path(name))? {
            Some(holder) => Ok(holder != self.holder(name, subject)?),
            None => Ok(false),
        }
    }

    /// Returns what the reservation of `name` says about its holder.
    fn holder(&self, name: &str, subject: &str) -> io::Result<String> {
        // A program has no personal data, and can get a token before the desk has created its key.
        if subject == token_subject(name) {
            return Ok(subject.to_owned());
        }

        let digest = self.keyed_digest(&format!("holder {name} {subject}"))?;
        Ok(hex::encode(digest.as_ref()))
    }

    fn require_free(&self, name: &str, subject: &str) -> io::Result<()> {
        if self.is_taken(name, subject)? {
            let reason = format!("another person or program has had the name '{name}'");
            return Err(invalid(&reason));
        }
        Ok(())
    }

    fn pseudonym(&self, subject: &str) -> io::Result<String> {
        let digest = self.keyed_digest(subject)?;
        let digits = hex::encode(&digest.as_ref()[..PSEUDONYM_BYTES]);
        Ok(format!("{PSEUDONYM_START}{digits}"))
    }

    fn keyed_digest(&self, text: &str) -> io::Result<hmac::Tag> {
        let key = fs::read(self.dir.join(PSEUDONYM_KEY))?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        Ok(hmac::sign(&key, text.as_bytes()))
    }

    fn reservation_path(&self, person: &str) -> PathBuf {
        self.dir.join(RESERVED).join(format!("{person}.json"))
    }

    fn person_path(&self, person: &str) -> PathBuf {
        self.dir.join(PEOPLE).join(format!("{person}.json"))
    }

    fn path_of(&self, kind: &str, secret: &str) -> PathBuf {
        let digest = sha256(&[secret.as_bytes()]);
        self.dir.join(kind).join(format!("{digest}.json"))
    }

    pub(crate) fn all<T: DeserializeOwned>(&self, kind: &str) -> io::Result<Vec<(PathBuf, T)>> {
        let mut found = Vec::new();
        for file in fs::read_dir(self.dir.join(kind))? {
            let path = file?.path();
            if path.extension().is_some_and(|end| end == "json")
                && let Some(value) = read(&path)?
            {
                found.push((path, value));
            }
        }
        Ok(found)
    }
}

/// Without a provider, only their names tell people apart.
pub(crate) fn link_subject(name: &str) -> String {
    let is_seen = |letter: &char| letter.is_whitespace() || !is_invisible(*letter);
    let normalized = String::from_iter(name.chars().filter(is_seen).nfkc()).to_lowercase();
    let words = Vec::from_iter(normalized.split_whitespace());
    format!("link {}", words.join(" "))
}

/// Fails unless the ledger can record two such names together, and it looks like no pseudonym.
fn check_public_name(name: &str) -> io::Result<()> {
    let bytes_max = (PERSON_BYTES_MAX - PEOPLE_JOINT.len()) / 2;
    let is_plain = !name.contains(PEOPLE_JOINT) && !name.starts_with(PSEUDONYM_START);
    if is_person(name) && is_plain && name.len() <= bytes_max {
        return Ok(());
    }

    let reason = format!(
        "a name for the ledger must have 1 to {bytes_max} ASCII letters, digits and ._-@, and not \
         begin with {PSEUDONYM_START}"
    );
    Err(invalid(&reason))
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}

fn stem(path: &Path) -> String {
    let stem = path.file_stem().unwrap_or_default();
    stem.to_string_lossy().into_owned()
}

fn short_id(path: &Path) -> String {
    stem(path).chars().take(8).collect()
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    write_then_rename(&draft_path(path), path, &bytes, FileMode::OwnerOnly)
}
