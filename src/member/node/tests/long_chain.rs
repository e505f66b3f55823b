//! Quickly builds a long chain for a ledger with a single member, without threads or a network.
//!
//! The real replica orders, signs and executes every block in virtual time, and the log and the
//! local database are the same as a running member would write. Only the syncs are less frequent.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::{Group, SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::SecretKey;
use consortium_crypto::internal::vouch;
use consortium_datadir::error::NodeError;
use consortium_datadir::store::index::{Index, kept};
use consortium_datadir::store::saved_state::StateChanges;
use consortium_datadir::store::table_writer::TableWriter;
use consortium_host::execute;
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time};
use consortium_replica::{Applied, Command, Consortium, Event, Record, Timer, log_records};
use consortium_storage::Log;

use crate::clock::timers::Timers;
use crate::start::member_files::{MemberFiles, Options};
use crate::status::progress::Progress;

/// Each transaction expires this many blocks after it is submitted.
const EXPIRY_BLOCKS: u64 = 5_000;
/// The virtual time between two submissions.
const PAUSE: Span = Span::from_ms(1);
/// The number of blocks between two syncs.
const BLOCKS_AT_ONCE: u64 = 4_096;
/// The most timers that may fire while we wait for a submission to appear in a block.
const TIMERS_MAX: usize = 1_000;

/// Extends the ledger of the member in `options.dir` to height `top`, with one transaction per
/// block. `operation` returns the operation for each height.
///
/// # Errors
///
/// Fails if the member's files cannot be opened or written.
///
/// # Panics
///
/// Panics if the committee has other members, or if a transaction is not admitted.
pub(super) fn order_alone(
    options: &Options,
    top: Height,
    mut operation: impl FnMut(Height) -> Bytes,
) -> Result<(), NodeError> {
    let mut alone = SingleMember::open(options)?;
    alone.handle(Input::Command(Command::Start))?;

    while alone.height() < top {
        let operation = operation(alone.height().next());
        alone.submit(operation)?;
    }
    alone.settle()
}

struct SingleMember {
    files: MemberFiles,
    replica: Consortium,
    application: Box<dyn Application>,
    table_writer: TableWriter,
    index: Arc<Index>,
    log: Log,
    client: SecretKey,
    now: Time,
    timers: Timers<Timer>,
    /// The replica has been asked to copy the records that it still needs out of the log files
    /// below this number.
    asked: u64,
}

impl SingleMember {
    fn open(options: &Options) -> Result<Self, NodeError> {
        let mut files = MemberFiles::open(options)?;
        let recovered = files.recover(options, &Progress::default())?;
        files.keys.resume(&recovered.restored.view)?;

        let now = Time(recovered.restored.ledger.tip().timestamp_us);
        let replica = files.replica(&options.config, [1; 32], 0);
        let seats = recovered.restored.view.seats().len();
        assert_eq!(seats, 1, "the committee must have exactly one member");
        let replica = Consortium::new(replica, recovered.restored, now);

        Ok(Self {
            replica: replica.map_err(NodeError::Plug)?,
            application: recovered.application,
            asked: recovered.table_writer.settled().max(1),
            table_writer: recovered.table_writer,
            index: recovered.index,
            log: recovered.log,
            client: SecretKey::from_seed([1; 32]),
            files,
            now,
            timers: Timers::new(),
        })
    }

    fn height(&self) -> Height {
        self.replica.ledger().height()
    }

    /// Submits one transaction, and runs the replica until its block has been applied.
    fn submit(&mut self, operation: Bytes) -> Result<(), NodeError> {
        let before = self.height();
        let transactions = vec![Transaction {
            sequence: before.0,
            expiry: before.plus(EXPIRY_BLOCKS),
            operation,
        }];
        let signed = SignedGroup::sign(&self.files.who.chain, &self.client, &transactions);
        let group = Group {
            client: signed.client,
            digest: signed.digest(),
            transactions,
        };

        self.now = self.now + PAUSE;
        let submission = vouch((signed, group)); // We have just signed it.
        self.handle(Input::Command(Command::Submit(submission)))?;

        for _ in 0..TIMERS_MAX {
            if self.height() > before {
                return Ok(());
            }
            let at = self.timers.next();
            let at = at.expect("a timer must be set while a transaction is pending");
            self.now = self.now.max(at);
            if let Some(timer) = self.timers.due(self.now) {
                self.handle(Input::Timer(timer))?;
            }
        }
        panic!("the submitted transaction should have produced a block after height {before}");
    }

    fn handle(&mut self, input: Input<Consortium>) -> Result<(), NodeError> {
        let mut outbox = Outbox::new();
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            self.replica.handle(self.now, input, &mut outbox);
            for output in outbox.drain() {
                match output {
                    Output::Save(record) => self.save(record)?,
                    Output::Arm { timer, after } => self.timers.arm(self.now, timer, after),
                    Output::Cancel(timer) => self.timers.cancel(&timer),
                    Output::Emit(event) => {
                        inputs.extend(self.answer(event)?.map(Input::Command));
                    }
                    Output::Send { .. } => {} // There are no peers.
                }
            }

            let file = self.log.end().file;
            if file > self.asked {
                self.asked = file;
                inputs.push_back(Input::Command(Command::Settle(file)));
            }
        }
        Ok(())
    }

    fn save(&mut self, record: Record) -> Result<(), NodeError> {
        let name = log_records::name(&record);
        let (kind, bytes) = log_records::encode(record);
        let position = self.log.append(kind, &bytes)?;

        self.index.saved(name, position);
        self.table_writer.saved(name, position);
        Ok(())
    }

    fn answer(&mut self, event: Event) -> Result<Option<Command>, NodeError> {
        Ok(match event {
            Event::Execute(block) => {
                let execution = execute(&mut *self.application, &block);
                if block.is_sealed {
                    let changes = StateChanges::drain(&mut *self.application, |_| ());
                    self.table_writer.changed(block.height, changes);
                }
                Some(Command::Executed(execution))
            }
            Event::Applied(applied) => {
                self.apply(&applied)?;
                None
            }
            Event::Certified(certificate) => {
                self.application.release(certificate.ballot.height.0);
                None
            }
            Event::MakeKey(call) => {
                let who = &self.files.who;
                Some(self.files.keys.answer(&who.chain, &who.identity, call)?)
            }
            Event::View(view) => Some(self.files.keys.enter(&view)?),
            Event::Submitted(.., refused) => {
                refused.expect("the transaction must be admitted");
                None
            }
            Event::Ordered(..) | Event::Serve(..) | Event::Changed(_) | Event::Snapshot(_) => None,
            Event::Settled(file) => {
                self.table_writer.settle(file);
                // Copying needed records out of old log files may itself start new log files. Those
                // new files must not trigger another round of copying.
                self.asked = self.asked.max(self.log.end().file);
                None
            }
            Event::Resaved(..) | Event::Anchored(..) | Event::TooFar | Event::Shorter => None,
        })
    }

    fn apply(&mut self, applied: &Applied) -> Result<(), NodeError> {
        let kept = Arc::new(kept(applied));
        self.index.applied(applied, Arc::clone(&kept));
        self.table_writer.applied(applied, kept);
        if applied.block.header.height.0.is_multiple_of(BLOCKS_AT_ONCE) {
            self.settle()?;
        }
        Ok(())
    }

    /// Syncs the log, and then commits and flushes the local database.
    fn settle(&mut self) -> Result<(), NodeError> {
        self.log.sync()?;
        self.table_writer.commit()?;
        self.table_writer.flush()?;
        Ok(())
    }
}
