//! Stops a replica cleanly when the ledger moves to rules that this program does not support.
//!
//! The replica finishes the block that contains the switch, and signs its header. To the others it
//! then looks like a crashed member that still serves old blocks. Unlike a halt, a pause changes
//! nothing on disk and announces no vacant seat, so a newer program continues as after a crash.
//!
//! Invariants, while the replica is paused:
//! - It sends no message of the ordering protocol, so it never asks for a leader change. Tested by
//!   `an_outdated_member_certifies_the_switch_pauses_and_continues_from_its_disk`.
//! - It executes no block, and so signs no header above the switch. Asserted in `begin`.
//! - It fetches no block. Enforced by `on_catchup_outputs`.
//! - The votes and locks that it saved for later heights stay in its log. Enforced by `save_again`.

use consortium_committee::Height;
use consortium_machine::Input;
use consortium_machine::mutants::{self, Mutant};

use super::{Consortium, Out};
use crate::contract::{Change, Command, Event, Timer};
use crate::message::Heard;

impl Consortium {
    /// Returns whether the next block needs rules that this program does not support.
    pub(super) fn is_paused(&self) -> bool {
        self.ledger().is_paused() && !mutants::is(Mutant::PausedVoter)
    }

    /// Returns the name of the state that operators and clients are shown.
    pub(super) fn state_name(&self) -> &'static str {
        if self.is_paused() {
            "paused"
        } else {
            self.ordering.state()
        }
    }

    /// Reports that the block at `height` has changed the rules, if it has.
    pub(super) fn report_switch(&self, height: Height, out: &mut Out) {
        let next = height.next();
        if self.ledger().register().rules_since() != next {
            return;
        }

        let rules = self.ledger().rules_in_effect();
        out.emit(Event::Changed(Change::Upgraded(rules, next)));
        self.report_pause(out);
    }

    pub(super) fn report_pause(&self, out: &mut Out) {
        if let Some(why) = self.ledger().unsupported() {
            out.emit(Event::Changed(Change::Paused(why)));
        }
    }

    /// Returns whether a paused replica still handles `input`. It does if the input helps to
    /// certify the last block, asks for stored data, or belongs to the overlay or the driver.
    pub(super) fn is_wanted_while_paused(&self, input: &Input<Self>) -> bool {
        let last = self.chain.height();
        match input {
            Input::Message { message, .. } => match message {
                Heard::Persist(vote) => vote.ballot.height <= last,
                Heard::Certificate(certificate) => certificate.ballot.height <= last,
                // Only a status report gets a response, because `drive_fsm` drops the rest.
                Heard::Order(_) => true,
                Heard::Fetch(_)
                | Heard::Request(_)
                | Heard::Bootstrap(_)
                | Heard::Overlay(_)
                | Heard::Engine(_) => true,
                Heard::Batch(_)
                | Heard::Held(_)
                | Heard::Extent(_)
                | Heard::Pruned(_)
                | Heard::Shorter(_)
                | Heard::TimeLimit(_)
                | Heard::Committee(..)
                | Heard::Key(_)
                | Heard::Beacon(..)
                | Heard::Vacant(_)
                | Heard::Snapshot(_) => false,
            },
            Input::Timer(timer) => matches!(timer, Timer::Overlay(_) | Timer::Engine(_)),
            Input::Command(command) => !matches!(command, Command::Key(_)),
        }
    }
}
