//! The `get` command, which prints the value or the totals of a key.

use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::values::key_of;

use crate::shared::figures::Question;
use crate::shared::reads::source::ReadSource;
use crate::shared::value::{GetArgs, look_up};

pub(crate) async fn get(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    if args.figures.totals {
        return Box::pin(totals(common, args)).await;
    }

    look_up(common, args).await
}

async fn totals(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    let key = key_of(&args.key, args.hex)?;
    let source = ReadSource::find(common, &args.source, true).await?;
    // The records that are added up lie in other spaces.
    let reader = args.reader.of(common, &source, b"").await?;

    let question = Question {
        reader: &reader,
        at: args.at,
        month: args.figures.month,
        partial: args.partial,
    };
    let proof = args.proof.as_deref();
    let proof = proof.map(|path| (path, args.neighbours.choice()));
    question.print_record(common, &key, proof).await
}
