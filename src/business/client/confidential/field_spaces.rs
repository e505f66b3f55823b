//! Keeps the spaces that hold private fields in step with the keys that each company has declared.
//!
//! A company lists its keys once, as the readers of a confidential space without entries. A writer
//! compares a field space with those lists before it encrypts, and creates or corrects the space if
//! it differs. Nobody therefore has to maintain a field space, or to trust its own list of readers.
//!
//! Invariants:
//! - A part is sealed only for exactly the declared keys, in an epoch that the writer's own company
//!   has granted, and that began on this ledger. Enforced by `field_space`.
//! - A company's clients count only if its identity key has signed for them, and that key is the
//!   one that the keyring remembers. Enforced by `declared_keys`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_confidential::{Names, PRIVATE};
use consortium_crypto::PublicKey;
use consortium_membership::register::Refusal;
use consortium_records::{
    COMPANY_READERS_MAX, FieldSpace, NewSpace, Operation, Rules, Who, company_readers_prefix,
};
use futures_util::future::{join, try_join, try_join_all};

use super::opener::Seen;
use super::readers::is_applied;
use super::signatures::{List, Readers};
use super::{Change, ConfidentialError, Keyring};

/// How often a field space is read and corrected. Other keys of the parties can change it too.
const CORRECTIONS_MAX: usize = 4;

/// The current state of a field space, with the checks that do not depend on the companies' lists.
struct Examined {
    seen: Arc<Seen>,
    /// Whether one of its readers has signed the list of readers.
    is_signed: bool,
    /// Whether all readers still have their names. A correction removes the others.
    names: Result<(), ConfidentialError>,
}

impl Keyring {
    /// Returns the keys that read private fields for `company`. Its identity key is always one.
    ///
    /// # Errors
    ///
    /// Fails with [`ConfidentialError::OtherKey`] if the company has replaced its identity key, and
    /// the new one has not been accepted.
    pub async fn company_readers(&self, company: &str) -> Result<Vec<Who>, ConfidentialError> {
        let mut readers = Vec::from_iter(self.declared_keys(company).await?.into_values());
        readers.sort();
        Ok(readers)
    }

    /// Changes which named clients read private fields for the company whose identity key this
    /// keyring has. An added client can at once read all that the company could read before. A
    /// removed one can read nothing that is written afterwards.
    ///
    /// If the call is interrupted, repeat it. Without any names, it only finishes that work, which
    /// also serves a client that has a new key.
    ///
    /// # Errors
    ///
    /// Fails if a client has not announced a reading key, or if the ledger rejects a change.
    pub async fn change_company_readers(
        &self,
        add: &[Who],
        remove: &[Who],
    ) -> Result<(), ConfidentialError> {
        let Who::Member(company) = self.own_name().await? else {
            let reason = "only a member's identity key can say which keys read for it";
            return Err(ConfidentialError::invalid(reason));
        };
        for who in add.iter().chain(remove) {
            if !matches!(who, Who::Client(member, _) if *member == company) {
                let reason = format!("{who} is not a named client of {company}");
                return Err(ConfidentialError::invalid(reason));
            }
        }

        self.change_list_of(&company, add, remove).await?;
        let declared = self.declared_keys(&company).await?;

        // One partner's space must not keep the others from being served.
        let mut first_error = None;
        for prefix in self.field_spaces_of(&company).await? {
            let shared = Box::pin(self.share_space(&prefix, &company, &declared)).await;
            first_error = first_error.or(shared.err());
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Accepts the earlier list of the keys that read for `company`, which a restore has brought
    /// back, if the keyring's own key has signed it. The list could otherwise not be changed again.
    pub async fn accept_restored_readers(&self, company: &str) -> Result<(), ConfidentialError> {
        let prefix = company_readers_prefix(company);
        let list = self.0.opener.load(&prefix, 1).await?;
        let Some(seen) = list.filter(|list| list.space.prefix == prefix) else {
            return Ok(());
        };

        let own = self.client().public();
        if self.0.pins.is_ahead_of(&seen.space) && self.signer_of(&seen).await? == Some(own) {
            self.0.pins.trust(&List::of(&seen.space), true, Some(own))?;
        }
        Ok(())
    }

    /// Lets `key`, which the user has accepted as the identity of `company`, read all that the
    /// keyring can read in their common field spaces. A company that has lost its former key cannot
    /// do that itself. A space that cannot be changed only causes a warning.
    pub async fn admit_identity(
        &self,
        company: &str,
        key: PublicKey,
    ) -> Result<(), ConfidentialError> {
        let identity = Who::Member(company.to_owned());
        for prefix in self.field_spaces_of(company).await? {
            let seen = self.current(&prefix).await?;
            let Some(own) = seen.space.readers.get(&self.client().public()) else {
                continue;
            };
            let reader = seen.space.readers.get(&key);
            let as_identity = reader.filter(|reader| reader.who == identity);
            if as_identity.is_some_and(|reader| (1..=own.first_epoch).contains(&reader.first_epoch))
            {
                continue;
            }

            let mut change = Change::default().add(Who::Key(key));
            for former in self.former_readers(&seen).await.into_keys() {
                change = change.remove(Who::Key(former));
            }
            let changed = Box::pin(self.change_readers(&prefix, &change)).await;
            match changed.and_then(|submitted| require_applied(&submitted)) {
                Err(error @ ConfidentialError::Client(_)) => return Err(error),
                Err(error) => self.client().shared.warn(&format!(
                    "the new key of {company} cannot read some of its private fields: {error}"
                )),
                Ok(()) => {}
            }
        }
        Ok(())
    }

    /// Returns the prefixes of the field spaces that `company` writes or is a party to.
    pub async fn field_spaces_of(&self, company: &str) -> Result<Vec<Bytes>, ConfidentialError> {
        let mut prefixes = self.0.opener.prefixes(PRIVATE.as_bytes()).await?;
        prefixes.retain(|prefix| {
            FieldSpace::of(prefix)
                .is_some_and(|(space, rest)| rest.is_empty() && space.companies().contains(company))
        });
        Ok(prefixes)
    }

    /// Returns the companies for which `company` has encrypted private fields.
    pub async fn recipients_of(
        &self,
        company: &str,
    ) -> Result<BTreeSet<String>, ConfidentialError> {
        let own = format!("{PRIVATE}{company}/");
        let prefixes = self.0.opener.prefixes(own.as_bytes()).await?;
        let spaces = prefixes.iter().filter_map(|prefix| FieldSpace::of(prefix));
        Ok(spaces.flat_map(|(space, _)| space.parties).collect())
    }

    /// Fails if one of `companies` has a new identity key that the user has not accepted. It
    /// remembers and changes nothing, and leaves all other errors to the write.
    pub(crate) async fn require_accepted(
        &self,
        companies: BTreeSet<String>,
    ) -> Result<(), ConfidentialError> {
        let identities = companies.into_iter().map(Who::Member).collect();
        match self.resolve(identities, &BTreeSet::new()).await {
            Err(error @ ConfidentialError::OtherKey { .. }) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Returns the name of the keyring's own key.
    pub(crate) async fn own_name(&self) -> Result<Who, ConfidentialError> {
        let own = self.client().public();
        let mut names = self.resolve(vec![Who::Key(own)], &BTreeSet::new()).await?;
        let who = Who::Key(own);
        names
            .remove(&own)
            .ok_or(ConfidentialError::UnknownName { who })
    }

    /// Returns the current state of `space`, after creating it or correcting its readers.
    #[crate::compiled_once]
    pub(super) async fn field_space(
        &self,
        space: &FieldSpace,
    ) -> Result<Arc<Seen>, ConfidentialError> {
        let prefix = space.prefix();
        let mut last = None;

        for _ in 0..CORRECTIONS_MAX {
            let companies = space.companies().into_iter();
            let lists = try_join_all(companies.map(|company| self.declared_keys(company)));
            let (lists, found) = join(lists, self.examine(&prefix)).await;
            let wanted: Readers = lists?.into_iter().flatten().collect();

            let own = wanted.get(&self.client().public());
            let not_declared = || ConfidentialError::NotDeclared {
                company: space.writer.clone(),
            };
            if own.and_then(Who::member) != Some(&space.writer) {
                return Err(not_declared());
            }

            last = Some(match found {
                Err(ConfidentialError::NoSpace { .. }) => {
                    let new = NewSpace::new(prefix.clone(), space.settings());
                    let readers = Vec::from_iter(wanted.keys().copied().map(Who::Key));
                    Box::pin(self.create_space(new, &readers, Names::Visible)).await?
                }
                Err(error) => return Err(error),
                Ok(Examined { seen, .. }) if !self.0.opener.is_reader(&seen.space) => {
                    if has_identity(&seen, &wanted, &space.writer) {
                        return Err(not_declared());
                    }
                    let company = space.writer.clone();
                    return Err(ConfidentialError::NotAdmitted { company, prefix });
                }
                Ok(found) => match self.correction(&found, space, &wanted).await? {
                    Some(change) => Box::pin(self.change_readers(&prefix, &change)).await?,
                    None => return found.names.map(|()| found.seen),
                },
            });
            self.0.opener.expire();
        }

        require_applied(&last.expect("there is at least one attempt"))?;
        let reason = "the keys that read these private fields keep changing, so nothing was sent";
        Err(ConfidentialError::invalid(reason))
    }

    async fn examine(&self, prefix: &[u8]) -> Result<Examined, ConfidentialError> {
        let seen = self.current(prefix).await?;
        let (signer, names) = join(self.signer_of(&seen), self.check_names(&seen)).await;
        Ok(Examined {
            is_signed: signer?.is_some(),
            names,
            seen,
        })
    }

    /// Returns the change that the field space needs before it is used, if any.
    async fn correction(
        &self,
        found: &Examined,
        space: &FieldSpace,
        wanted: &Readers,
    ) -> Result<Option<Change>, ConfidentialError> {
        let seen = &found.seen;
        let readers = &seen.space.readers;
        let mut change = Change::default();
        for (key, reader) in readers {
            if wanted.get(key) != Some(&reader.who) {
                change = change.remove(Who::Key(*key));
            }
        }
        for (key, who) in wanted {
            let reader = readers.get(key);
            if reader.is_none_or(|reader| reader.who != *who || reader.first_epoch == 0) {
                change = change.add(Who::Key(*key));

                // A client without a memory would take any key that now has the company's name.
                // Only `admit_identity` gives such a key the past, after the user has accepted it.
                let company = who.member().unwrap_or_default();
                if !has_identity(seen, wanted, company) {
                    change = change.from_now();
                }
            }
        }

        // A party that starts an epoch could give another party a grant that does not open.
        let grant = self.0.opener.grant(seen, seen.space.epoch).await?;
        let granter = grant.and_then(|grant| readers.get(&grant.granter));
        let is_own_epoch = granter.is_some_and(|by| by.who.member() == Some(&space.writer));
        if !found.is_signed
            || !is_own_epoch
            || self.needs_mark(&seen.space) && !self.has_mark(seen).await?
        {
            change = change.new_epoch();
        }

        Ok((change != Change::default()).then_some(change))
    }

    /// Returns the identity key of `company`, and its declared clients that still have their names.
    #[crate::compiled_once]
    async fn declared_keys(&self, company: &str) -> Result<Readers, ConfidentialError> {
        let identity = Who::Member(company.to_owned());
        let prefix = company_readers_prefix(company);
        let replaced = BTreeSet::new();
        let (mut declared, list) = try_join(
            self.resolve(vec![identity.clone()], &replaced),
            self.0.opener.load(&prefix, 1),
        )
        .await?;

        let identity_key = declared.keys().next().copied();
        let identity_key = identity_key.expect("a resolved name has a key");
        self.0.pins.remember_name(&identity, &identity_key)?;

        let Some(list) = list.filter(|list| list.space.prefix == prefix && !list.space.is_removed)
        else {
            return Ok(declared);
        };
        let mut listed = List::of(&list.space).readers;
        listed.retain(|_, who| matches!(who, Who::Client(member, _) if member == company));

        // After a change of identity, the clients do not count until the new key has signed for
        // them.
        let (signer, named) = join(self.signer_of(&list), self.still_named(listed)).await;
        if signer? == Some(identity_key) {
            declared.extend(named);
        }
        Ok(declared)
    }

    /// Leaves out the keys that a correct member no longer lists under their names.
    #[crate::compiled_once]
    pub(super) async fn still_named(&self, mut readers: Readers) -> Readers {
        let keys: Vec<PublicKey> = readers.keys().copied().collect();
        if keys.is_empty() {
            return readers;
        }

        let lists = self.signers(&keys).await;
        let enough = self.enough_to_revoke();
        readers.retain(|key, who| {
            let name = who.to_string();
            let lacking = lists.iter().filter(|list| {
                let mut signers = list.signers.iter();
                !signers.any(|signer| signer.key == *key && signer.name == name)
            });
            lacking.count() < enough
        });
        readers
    }

    /// Creates or changes the company's list. Keys that have lost their names are removed from it.
    #[crate::compiled_once]
    async fn change_list_of(
        &self,
        company: &str,
        add: &[Who],
        remove: &[Who],
    ) -> Result<(), ConfidentialError> {
        let prefix = company_readers_prefix(company);
        let mut found = self.current(&prefix).await;

        // The list of a lost identity key cannot be changed, but it has no entries to lose.
        let is_lost = |seen: &Arc<Seen>| !self.0.opener.is_reader(&seen.space);
        if found.as_ref().is_ok_and(is_lost) {
            if add.is_empty() {
                return self.announce().await.map(drop);
            }
            require_applied(
                &self
                    .execute(&Operation::RemoveSpace(prefix.clone()))
                    .await?,
            )?;
            self.0.opener.expire();
            found = Err(ConfidentialError::no_space(&prefix));
        }

        let listed = found.iter().flat_map(|seen| seen.space.readers.values());
        let mut clients = BTreeSet::from_iter(listed.map(|reader| &reader.who).chain(add));
        clients.retain(|who| is_lasting_client(who) && !remove.contains(who));
        if clients.len() >= COMPANY_READERS_MAX {
            return Err(ConfidentialError::invalid(format!(
                "at most {} clients can read private fields for a company",
                COMPANY_READERS_MAX - 1
            )));
        }

        let seen = match found {
            Err(ConfidentialError::NoSpace { .. }) if add.is_empty() => {
                return self.announce().await.map(drop);
            }
            Err(ConfidentialError::NoSpace { .. }) => {
                let settings = Rules {
                    writers: [Who::Member(company.to_owned())].into(),
                    ..Rules::default()
                };
                let new = NewSpace::new(prefix, settings);
                return require_applied(&self.create_space(new, add, Names::Visible).await?);
            }
            seen => seen?,
        };

        let listed = List::of(&seen.space).readers;
        let mut staying = self.still_named(listed.clone()).await;
        staying.retain(|_, who| !remove.contains(who));

        let mut change = Change::default();
        for (_, who) in listed.iter().filter(|(key, _)| !staying.contains_key(key)) {
            change = change.remove(who.clone());
        }
        for who in add {
            if !staying.values().any(|listed| listed == who) {
                change = change.add(who.clone());
            }
        }

        // Partners ignore a list that the identity key has not signed.
        if self.signer_of(&seen).await? != Some(self.client().public()) {
            change = change.new_epoch();
        }
        if change == Change::default() {
            return Ok(());
        }
        require_applied(&self.change_readers(&prefix, &change).await?)
    }

    /// Gives the `declared` clients of `company` all the past of one field space that its identity
    /// key can read. The space's writer removes former keys before it writes again.
    #[crate::compiled_once]
    async fn share_space(
        &self,
        prefix: &Bytes,
        company: &str,
        declared: &Readers,
    ) -> Result<(), ConfidentialError> {
        let mut seen = self.current(prefix).await?;
        let own = self.client().public();
        let Some(own_reader) = seen.space.readers.get(&own) else {
            return Ok(());
        };

        // A new identity key was added under a temporary name, and now takes the old one's place.
        if own_reader.who != Who::Member(company.to_owned()) {
            let mut successors = BTreeMap::new();
            for (key, who) in self.former_readers(&seen).await {
                let is_identity = who == Who::Member(company.to_owned());
                successors.insert(key, is_identity.then_some(own));
            }
            require_applied(&self.replace_readers(prefix, &successors).await?)?;
            seen = self.current(prefix).await?;
        }

        let mut change = Change::default();
        for key in declared.keys().filter(|key| **key != own) {
            change = change.add(Who::Key(*key));
        }
        if change == Change::default() {
            return Ok(());
        }

        // A former key may hold the name, or one of the company's few places.
        let mut removed = List::of(&seen.space).readers;
        removed.retain(|key, who| who.member() == Some(company) && declared.get(key) != Some(who));
        if !removed.is_empty() {
            // That starts an epoch, which the ledger cannot grant to a key without a name.
            removed.extend(self.former_readers(&seen).await);
        }
        for key in removed.into_keys() {
            change = change.remove(Who::Key(key));
        }
        require_applied(&self.change_readers(prefix, &change).await?)
    }

    /// Returns the readers of a space whose keys have lost their names.
    async fn former_readers(&self, seen: &Seen) -> Readers {
        let mut readers = List::of(&seen.space).readers;
        let named = self.still_named(readers.clone()).await;
        readers.retain(|key, _| !named.contains_key(key));
        readers
    }
}

/// Returns whether the identity key that `wanted` has for `company` can read the space's past.
fn has_identity(seen: &Seen, wanted: &Readers, company: &str) -> bool {
    let identity = Who::Member(company.to_owned());
    let mut keys = wanted.iter().filter(|(_, who)| **who == identity);
    keys.any(|(key, _)| {
        let reader = seen.space.readers.get(key);
        reader.is_some_and(|reader| reader.first_epoch == 1)
    })
}

/// Returns whether `who` is a client, and not the temporary name of a new identity key.
fn is_lasting_client(who: &Who) -> bool {
    matches!(who, Who::Client(_, name) if !name.starts_with("next-"))
}

fn require_applied(submitted: &Submitted) -> Result<(), ConfidentialError> {
    if is_applied(submitted) {
        return Ok(());
    }

    let result = submitted.result.as_ref();
    if let Some(refusal) = result.and_then(|result| Refusal::of(result.code)) {
        return Err(ConfidentialError::invalid(refusal.to_string()));
    }

    let why = result.map_or("", |result| &result.value);
    Err(ConfidentialError::invalid(format!(
        "the ledger rejected the keys that read private fields: {}",
        crate::printable(why)
    )))
}
