//! Warns of what a ledger with fewer than four members cannot survive.

use crate::shell::output::say;

/// Prints a warning if a ledger with this many members tolerates no failure.
pub(crate) fn warn(members: usize) {
    let risk = match members {
        1 => "with one member, the ledger ends permanently if that member loses its disk",
        2 => {
            "with two members, the ledger stops while either is down, and ends permanently if \
             either loses its disk"
        }
        3 => {
            "with three members, every ballot needs all three votes, so a partner that vanishes \
             can never be removed. The ledger also stops while its leader is down, and ends \
             permanently if the leader loses its disk"
        }
        _ => return,
    };
    say(format!(
        "warning: {risk}. Four members tolerate one failure, and docs/operate/production.md \
         shows how two or three companies can run four"
    ));
}
