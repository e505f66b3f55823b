//! Chooses among responses that come without a proof, by comparing what several members return.

use std::time::Duration;

use crate::cli::shell::failure::Failure;
use crate::cli::shell::target::Targets;
use crate::client::{Api, AskError};
use crate::committee::Height;

/// Sends the request `ask`, and returns the newest response on which enough members agree. If there
/// is no such response, prints a note and returns an unconfirmed response.
pub(crate) async fn agreed<T>(
    targets: &Targets,
    ask: impl AsyncFn(Api, Duration) -> Result<T, AskError> + Copy,
    height: impl Fn(&T) -> Height,
    is_same: impl Fn(&T, &T) -> bool,
) -> Result<T, Failure> {
    Ok(targets.agreed(ask, height, is_same).await?)
}
