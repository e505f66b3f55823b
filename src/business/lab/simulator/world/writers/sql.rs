//! Writes through the outbox of `apply`.

use tokio_postgres::types::ToSql;

use crate::Result;
use crate::machines::Patience;
use crate::machines::database::Database;
use crate::model::{Operation, Write};
use crate::world::Outcome;
use crate::world::ledger::{POLL_PAUSE, START_TIME_MAX};

pub(super) async fn send(database: &Database, write: &Write) -> Result<Outcome> {
    // The request would execute in the middle of a later step.
    if database.is_stalled() {
        return Ok(Outcome::Skipped);
    }

    let key = write.typed_key();
    let (call, arguments) = match (write.operation, write.version) {
        (Operation::Forget, _) => ("forget($1::text, $2::text)", vec![key]),
        (Operation::Delete, _) => ("delete($1::text, $2::text)", vec![key]),
        (Operation::Put, None) => (
            "put($1::text, $2::text, $3::text)",
            vec![key, write.typed_json()],
        ),
        (Operation::Put, Some(version)) => (
            "transact($1::text, $2::text::jsonb)",
            vec![write.transaction(version).to_string()],
        ),
        (Operation::Set, _) => (
            "set($1::text, $2::text, $3::text::jsonb, $4::text::jsonb)",
            vec![key, write.typed_json(), write.expected().to_string()],
        ),
    };
    let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![&write.id];
    for argument in &arguments {
        parameters.push(argument);
    }

    match database
        .client
        .execute(&format!("select ledger.{call}"), &parameters)
        .await
    {
        Ok(_) => until_settled(database, &write.id).await,
        Err(error) => match error.as_db_error() {
            Some(refusal) => Ok(Outcome::Refused(refusal.to_string())),
            None => Err(error.into()),
        },
    }
}

async fn until_settled(database: &Database, id: &str) -> Result<Outcome> {
    let query = "select state::text, code::text, concat(code, ': ', message) \
                 from ledger.outbox where id = $1";

    // After a change of its key, `apply` first makes up to 1,000 blocks.
    let patience = Patience::new(3 * START_TIME_MAX, POLL_PAUSE);
    while patience.pause().await {
        let row = database.client.query_one(query, &[&id]).await?;
        match (row.get(0), row.get(1)) {
            ("executed", _) => return Ok(Outcome::Done),
            ("rejected", _) => return Ok(Outcome::Refused(row.get(2))),
            ("unknown", _) => return Ok(Outcome::Uncertain(row.get(2))),
            (_, Some("waiting")) => {
                let cancel = "select ledger.resolve($1::text, 'rejected')";
                database.client.execute(cancel, &[&id]).await.ok();
            }
            _ => {}
        }
    }
    Err(format!("the outbox does not settle {id}").into())
}
