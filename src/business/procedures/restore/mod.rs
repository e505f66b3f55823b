//! The part of `records` in creating a successor, and in bringing its clients back.

mod losses;

use std::io;
use std::sync::Arc;

use consortium_application::{Reader, Service, offers};
use consortium_crypto::SecretKey;
use consortium_offline::forgettable_successor::Origin;
use consortium_offline::{Legacy, missing_proposed_values};
use consortium_procedures::restore::{Loss, Succession, clients};
use consortium_records::{Who, closed};

use self::losses::Records;
use crate::home::{self, Home};
use crate::ledger::Ledger;
use crate::{field_spaces, repair};

/// The name under which the record of a client's changes has its right to read private fields.
pub const READS_PRIVATE_FIELDS: &str = "reads_private_fields";

/// Lists the spaces, agreements and books that do not continue as they are on the successor.
pub fn losses(
    succession: &Succession<'_>,
    legacy: &Legacy,
    origin: &Origin<'_>,
) -> io::Result<Vec<Loss>> {
    let Some(state) = records(legacy) else {
        return Ok(Vec::new());
    };

    let missing = missing_proposed_values(origin, legacy)?;
    Ok(Records(succession).losses(&*state, &missing))
}

/// Returns the number of prefixes that are closed or being closed.
pub fn closings(legacy: &Legacy) -> usize {
    let closed = records(legacy).and_then(|state| closed::Source::of(&*state));
    closed.map_or(0, |closed| closed.closings().len())
}

/// Lets the clients of `member` read its private fields again, because a writer drops a key from a
/// field space while it has no name. This waits until all clients are back, since it would take the
/// others off the member's list of readers.
///
/// The readers that the member has removed since the restored state are removed again at once,
/// because they already have their names. A reader that is still waiting must then be added again.
pub async fn share_private_fields(
    restored: &clients::Outcome,
    ledger: &Ledger,
    home: &Home,
    identity: &SecretKey,
    member: &str,
) -> Result<(), repair::Error> {
    let keyring = home::keyring(home, ledger, identity).await?;
    keyring.accept_restored_readers(member).await?;

    let withdrawn = restored.withdrawn.iter();
    let removed = withdrawn.filter(|(_, right)| right == READS_PRIVATE_FIELDS);
    let removed = Vec::from_iter(removed.map(|(name, _)| Who::Client(member.into(), name.clone())));
    if !removed.is_empty() {
        return Ok(keyring.change_company_readers(&[], &removed).await?);
    }

    if restored.waiting.is_empty() {
        field_spaces::share(ledger, home, identity, member, &[]).await?;
    }
    Ok(())
}

/// Returns the state of the old ledger, if its application is `records`.
fn records(legacy: &Legacy) -> Option<Arc<dyn Reader>> {
    if !offers(legacy.parameters.application_name(), Service::Queries) {
        return None;
    }
    legacy.carried.reader()
}
