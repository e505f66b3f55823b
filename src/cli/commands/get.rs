//! The `get` command, which prints the value of a key.

use crate::cli::shared::value::{GetArgs, Lookup, look_up};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;

pub(crate) async fn get(common: &Common, args: &GetArgs) -> Result<(), Failure> {
    match look_up(common, args).await? {
        Lookup::Found => Ok(()),
        Lookup::Absent(failure) => Err(failure),
    }
}
