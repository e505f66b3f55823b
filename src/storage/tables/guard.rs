//! Converts panics in a storage engine into errors.
//!
//! An engine may panic when it reads a corrupt file. Tables can be rebuilt, so such a panic is
//! reported as damage and is not printed. Panics in all other code are printed as usual.

use std::any::Any;
use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::sync::Once;
use std::thread;

use super::TableError;

/// The name prefix of sled's background threads.
const THREADS_OF_SLED: &str = "sled-io-";

static HUSHED: Once = Once::new();

thread_local! {
    /// Whether this thread is currently executing engine code.
    static IS_INSIDE: Cell<bool> = const { Cell::new(false) };
}

/// Runs the closure `act`, and converts a panic into [`TableError::Damaged`].
pub(super) fn guarded<T>(
    place: impl FnOnce() -> String,
    act: impl FnOnce() -> Result<T, TableError>,
) -> Result<T, TableError> {
    let was_inside = IS_INSIDE.replace(true);
    let ended = panic::catch_unwind(AssertUnwindSafe(act));
    IS_INSIDE.set(was_inside);

    ended.unwrap_or_else(|panic| {
        Err(TableError::Damaged {
            place: place(),
            what: format!("the storage engine panicked: {}", panic_message(&*panic)),
        })
    })
}

/// Installs a panic hook that logs engine panics at debug level instead of printing them.
pub(super) fn install_panic_hook() {
    HUSHED.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic: &PanicHookInfo<'_>| {
            if is_of_engine() {
                tracing::debug!(%panic, "the storage engine panicked")
            } else {
                previous_hook(panic)
            }
        }));
    });
}

fn is_of_engine() -> bool {
    let thread = thread::current();
    let is_sled = thread
        .name()
        .is_some_and(|name| name.starts_with(THREADS_OF_SLED));
    is_sled || IS_INSIDE.get()
}

/// Returns the message of a panic.
fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no message")
}
