//! Keeps every role from writing to the ledger unless the operator has allowed it.
//!
//! A role may write if it owns the objects of `apply`, or has been granted `EXECUTE` on a function
//! of the outbox, directly or as a member of another role. Rights that PostgreSQL hands out by
//! itself do not count, because a restore can produce them: those of `PUBLIC`, and default
//! privileges. `apply` revokes them at its start and while it runs. The functions also check their
//! caller, so that nothing gets in while `apply` is down. The rule is in `outbox/rights.sql`, and
//! `../guards.sql` closes the ways around the functions.
//!
//! Invariants:
//! - No privilege on a table or view lets a role add or change a request.
//!   Tested by `only_intended_roles_write_whatever_postgresql_grants`.

use tokio_postgres::Client;

use crate::halt::plain;
use crate::statements::Statements;
use crate::{Halt, Report};

/// Fails if our role does not own the objects that it has to protect.
pub(super) async fn require_ownership(client: &Client) -> Result<(), Halt> {
    let ask = "SELECT name, owner::regrole::text, current_user::text FROM (
            SELECT oid::regclass::text, relowner FROM pg_class
            WHERE oid IN (to_regclass('consortium.agreements'), to_regclass('consortium.requests'))
            UNION ALL
            SELECT oid::regprocedure::text, proowner FROM pg_proc
            WHERE pronamespace = to_regnamespace('ledger') AND prosecdef
                AND prosrc LIKE '%consortium.request%'
        ) o(name, owner) WHERE NOT pg_has_role(owner, 'USAGE') LIMIT 1";
    let Some(row) = client.optional_row(ask, &[]).await? else {
        return Ok(());
    };

    let [name, owner, user] = [0, 1, 2].map(|index| plain(row.get(index)));
    Err(Halt::stop(
        format!("{name} belongs to the role {owner}, so apply cannot control who may use it"),
        format!(
            "make {user} the owner of the objects in the schemas consortium and ledger, for \
             example with pg_restore --no-owner --role {user}"
        ),
    ))
}

/// Restores the guards, revokes the rights that are not intended, and prints who may write. Returns
/// a sentence for each right that could not be revoked.
pub(super) async fn review(
    client: &Client,
    report: &dyn Report,
    has_outbox: bool,
) -> Result<Vec<String>, Halt> {
    require_ownership(client).await?;
    let restore = "SELECT consortium.restore_guards()";
    client.batch_execute(restore).await?;
    if !has_outbox {
        return Ok(Vec::new());
    }

    let mut problems = Vec::new();
    let revoke = "SELECT is_problem, sentence FROM consortium.review_rights()";
    for row in client.rows(revoke, &[]).await? {
        let sentence = plain(row.get(1));
        if row.get(0) {
            problems.push(sentence);
        } else {
            report.warning(&sentence);
        }
    }

    let ask = "SELECT string_agg(format('%I (%s)', role, reason), ', ' ORDER BY role)
        FROM consortium.writers()";
    let writers = client.row(ask, &[]).await?;
    let writers = plain(writers.get::<_, Option<&str>>(0).unwrap_or_default());
    report.note(&format!("these roles may write to the ledger: {writers}"));
    Ok(problems)
}
