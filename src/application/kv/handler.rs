//! Builds a complete [`Application`] from a [`Handler`], which only defines operations on a
//! key-value map.
//!
//! The `kv` application provides the state, proofs, snapshots and persistence. An operation's
//! writes are buffered, and are discarded if the handler rejects it.
//! `docs/use/handlers.md` is a tutorial.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::json;
use consortium_crypto::Digest;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::super::{
    Application, Block, Change, CheckError, Chunks, Context, Executed, LedgerRules, Outcome, Reach,
    Reader, RestoreError, Signer, Signers, Snapshot, TableEntries, VerifyError, newest_rules,
};
use super::json::check_error;
use super::scan::{KeyIndex, Scan, prefix_end};
use super::{Code, KEY, Kv, VALUE, entry_bytes, outcome};
use crate::typed::{self, Interface, ResultBudget};

/// The result code for an operation that would make the state larger than
/// [`STATE_BYTES_MAX`](super::STATE_BYTES_MAX).
pub const FULL: u16 = 255;

/// The result code of an operation that fails for one of these reasons:
///
/// - The operation is invalid.
/// - The operation writes a key or value of an invalid length.
/// - The handler rejects the operation with a code outside the allowed range.
pub const UNFIT: u16 = 254;

/// The logic of an application whose state is a key-value map. Wrap it in [`Handled`] to get an
/// [`Application`].
///
/// Every member runs the handler, and all must get the same result. It must therefore not use the
/// system clock, randomness or files.
pub trait Handler: Send + Sync + 'static {
    /// The type of operations. They are stored in blocks as JSON.
    type Operation: Serialize + DeserializeOwned;

    /// Checks whether `operation` may be submitted. The result must depend only on the operation
    /// itself.
    ///
    /// # Errors
    ///
    /// Return a [`CheckError`] that tells the submitter what to correct.
    fn check(&self, operation: &Self::Operation) -> Result<(), CheckError> {
        let _ = operation;
        Ok(())
    }

    /// Like [`Handler::check`], but for a ledger of format 3 or later, whose rules are `rules`.
    /// Override it to accept an operation that a later revision adds, which `check` must reject.
    ///
    /// # Errors
    ///
    /// Return a [`CheckError`] that tells the submitter what to correct.
    fn check_under(
        &self,
        rules: LedgerRules,
        operation: &Self::Operation,
    ) -> Result<(), CheckError> {
        let _ = rules;
        self.check(operation)
    }

    /// Returns the newest revision of its own rules that the handler supports. Raise it when you
    /// change results, and make the change depend on [`State::rules`].
    fn revision(&self) -> u32 {
        0
    }

    /// Executes `operation` and returns its result for the submitter.
    ///
    /// # Errors
    ///
    /// To reject the operation, return an [`Outcome`] with a code from 1 to 253 and the reason as
    /// its bytes. The operation then stays in its block with that outcome, and its writes are
    /// discarded.
    fn apply(&self, operation: Self::Operation, state: &mut State<'_>) -> Result<Bytes, Outcome>;

    /// Returns a sample operation that succeeds on a new ledger. `consortium dev` shows it to
    /// first-time users.
    fn first_operation(&self) -> Option<Self::Operation> {
        None
    }
}

/// A [`Handler`] that also answers queries. Wrap it with [`Handled::with_queries`].
///
/// The members order a query among the operations and certify its answer, so it must be as
/// deterministic as an operation.
pub trait QueryHandler: Handler {
    /// A request to read the state.
    type Query: Serialize + DeserializeOwned;
    /// The result of a query, whose JSON can have [`typed::RESULT_BYTES_MAX`] bytes.
    type Answer: Serialize + DeserializeOwned;

    /// Answers `query`.
    fn query(&self, query: Self::Query, state: &State<'_>) -> Self::Answer;

    /// Checks whether `query` is valid under `rules`, whatever the state is.
    ///
    /// # Errors
    ///
    /// Return an error that tells the submitter what to correct. A query that a revision adds must
    /// be an error under all earlier revisions.
    fn check_query(&self, query: &Self::Query, rules: LedgerRules) -> Result<(), CheckError> {
        let _ = (query, rules);
        Ok(())
    }
}

/// The state as one operation sees it, including that operation's own writes.
#[derive(Debug)]
pub struct State<'a> {
    kv: &'a Kv,
    index: &'a KeyIndex,
    context: Context<'a>,
    changes: BTreeMap<Bytes, Option<Bytes>>,
    /// The size of the whole state after this operation's writes, in the bytes that count towards
    /// the state's size limit.
    bytes: u64,
}

impl<'a> State<'a> {
    fn new(kv: &'a Kv, index: &'a KeyIndex, context: Context<'a>) -> Self {
        Self {
            kv,
            index,
            context,
            changes: BTreeMap::new(),
            bytes: kv.bytes,
        }
    }

    /// Returns the block time in microseconds since the Unix epoch. This is the only clock that is
    /// the same on all members.
    pub fn timestamp_us(&self) -> u64 {
        self.context.timestamp_us()
    }

    /// Returns the rules under which the operation executes.
    pub fn rules(&self) -> LedgerRules {
        self.context.rules()
    }

    /// Returns who authorised the operation. This is normally the signing key, with its registered
    /// name if it has one. An operation that the members approved by ballot has no signing key.
    pub fn signer(&self) -> &'a Signer {
        self.context.signer()
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &[u8]) -> Option<&Bytes> {
        let changed = self.changes.get(key).or_else(|| self.kv.changes.get(key));
        match changed {
            Some(changed) => changed.as_ref(),
            None => self.kv.map().get(key),
        }
    }

    /// Returns the keys from `keys.start` up to but excluding `keys.end` with their values, in
    /// the order of their bytes. Use `rev` for descending order, and `take` to bound the work.
    ///
    /// The first scan after a member has started sorts all keys, and keeps them in memory.
    pub fn range<K: AsRef<[u8]>>(
        &self,
        keys: Range<K>,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + use<'_, K> {
        let end = Bytes::copy_from_slice(keys.end.as_ref());
        self.scan(keys.start.as_ref(), Bound::Excluded(end))
    }

    /// Like [`State::range`], for the keys that start with `prefix`.
    pub fn with_prefix<K: AsRef<[u8]>>(
        &self,
        prefix: K,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + use<'_, K> {
        self.scan(prefix.as_ref(), prefix_end(prefix.as_ref()))
    }

    fn scan(&self, start: &[u8], end: Bound<Bytes>) -> Scan<'_> {
        Scan {
            kv: self.kv,
            keys: self.index.keys(self.kv),
            writes: &self.changes,
            start: Bound::Included(Bytes::copy_from_slice(start)),
            end,
        }
    }

    /// Sets the value of `key`.
    ///
    /// # Errors
    ///
    /// Returns an outcome with the code [`UNFIT`] if the key or value has an invalid length, or
    /// [`FULL`] if the state is full. Propagate it with `?`.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<(), Outcome> {
        let key = key.as_ref();
        let value = value.into();
        let fits = KEY.check(key.len()).and_then(|()| VALUE.check(value.len()));
        fits.map_err(|error| refused(UNFIT, error.to_string()))?;

        let bytes = self.bytes - self.counted_bytes(key) + entry_bytes(key, &value);
        if bytes > self.kv.state_bytes_max {
            return Err(refused(FULL, "the ledger's state is full".to_owned()));
        }

        self.bytes = bytes;
        self.changes
            .insert(Bytes::copy_from_slice(key), Some(value));
        Ok(())
    }

    /// Removes `key`, if it exists.
    pub fn remove(&mut self, key: impl AsRef<[u8]>) {
        let key = key.as_ref();
        self.bytes -= self.counted_bytes(key);
        self.changes.insert(Bytes::copy_from_slice(key), None);
    }

    /// Returns how much the current entry for `key` counts towards the state's size limit, or 0 if
    /// there is none.
    fn counted_bytes(&self, key: &[u8]) -> u64 {
        match self.changes.get(key) {
            Some(changed) => changed.as_ref().map_or(0, |value| entry_bytes(key, value)),
            None => self.kv.counted_bytes(key).unwrap_or(0),
        }
    }
}

fn refused(code: u16, reason: String) -> Outcome {
    let bytes = reason.into();
    Outcome { code, bytes }
}

/// The [`Application`] that the handler `H` defines.
#[derive(Clone, Debug)]
pub struct Handled<H> {
    handler: H,
    kv: Kv,
    index: KeyIndex,
    queries: Option<Queries<H>>,
}

/// The methods of a [`QueryHandler`], for code that knows only that `H` is a [`Handler`].
#[derive(Clone, Debug)]
struct Queries<H> {
    check: fn(&H, LedgerRules, &[u8]) -> Result<(), CheckError>,
    answer: fn(&H, &[u8], &State<'_>) -> Outcome,
}

impl<H: Handler> Handled<H> {
    /// Creates the application with an empty state at height 0.
    pub fn new(handler: H) -> Self {
        Self {
            handler,
            kv: Kv::new(),
            index: KeyIndex::default(),
            queries: None,
        }
    }
}

impl<H: QueryHandler> Handled<H> {
    /// Like [`Handled::new`], but the application also accepts queries.
    pub fn with_queries(handler: H) -> Self {
        let queries = Queries::<H> {
            check: |handler, rules, query| read_query(handler, rules, query).map(drop),
            answer: |handler, query, state| match read_query(handler, state.rules(), query) {
                Ok(query) => typed::answer(&handler.query(query, state)),
                Err(_) => refused(UNFIT, "the query is invalid".to_owned()),
            },
        };
        Self {
            queries: Some(queries),
            ..Self::new(handler)
        }
    }
}

impl<H: QueryHandler> Interface for Handled<H> {
    type Operation = H::Operation;
    type Reply = Bytes;
    type Error = Outcome;
    type Query = H::Query;
    type Answer = H::Answer;

    const APPLICATION: Option<&'static str> = None;

    fn decode(outcome: &Outcome) -> Option<Result<Bytes, Outcome>> {
        match outcome.code {
            0 => Some(Ok(outcome.bytes.clone())),
            1..=FULL => Some(Err(outcome.clone())),
            _ => None,
        }
    }
}

/// Decodes the JSON of a query, and checks it with `handler`.
fn read_query<H: QueryHandler>(
    handler: &H,
    rules: LedgerRules,
    json: &[u8],
) -> Result<H::Query, CheckError> {
    let query = typed::parse(json)?;
    handler.check_query(&query, rules)?;
    Ok(query)
}

/// Decodes an operation, and checks it with `handler`.
fn read<H: Handler>(
    handler: &H,
    rules: LedgerRules,
    bytes: &[u8],
) -> Result<H::Operation, CheckError> {
    let operation = serde_json::from_slice(bytes).map_err(check_error)?;
    if rules.format() >= 3 {
        handler.check_under(rules, &operation)?;
    } else {
        handler.check(&operation)?;
    }

    Ok(operation)
}

/// Executes one operation atomically on the key-value store.
fn apply<H: Handler>(
    handler: &H,
    kv: &mut Kv,
    index: &mut KeyIndex,
    operation: &[u8],
    context: Context<'_>,
) -> Outcome {
    let Ok(operation) = read(handler, context.rules(), operation) else {
        // This should not happen, because correct members reject an invalid operation before it
        // enters a block.
        return refused(UNFIT, "it is no operation".to_owned());
    };

    let mut state = State::new(kv, index, context);
    match handler.apply(operation, &mut state) {
        Ok(bytes) => {
            let changes = state.changes;
            for (key, value) in changes {
                index.update(&key, value.is_some());
                kv.change(key, value);
            }
            outcome(Code::Done, bytes)
        }
        Err(outcome) if (1..=FULL).contains(&outcome.code) => outcome,
        Err(Outcome { code, .. }) => refused(UNFIT, format!("code {code} is no refusal")),
    }
}

impl<H: Handler> Application for Handled<H> {
    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        self.check_under(LedgerRules::default(), operation)
    }

    fn check_under(&self, rules: LedgerRules, operation: &[u8]) -> Result<(), CheckError> {
        match (&self.queries, typed::as_query(operation)) {
            (Some(queries), Some(query)) => (queries.check)(&self.handler, rules, query),
            (None, Some(_)) => Err(check_error("this application has no queries")),
            (_, None) => read(&self.handler, rules, operation).map(drop),
        }
    }

    fn revision(&self) -> u32 {
        self.handler.revision()
    }

    fn check_submitted(&self, operation: &[u8]) -> Result<(), CheckError> {
        let json = typed::as_query(operation).unwrap_or(operation);
        json::parse::<IgnoredAny>(json).map_err(check_error)?;
        self.check(operation)
    }

    fn execute(&mut self, block: &Block<'_>) -> Executed {
        self.execute_signed(block, &Signers::default())
    }

    fn execute_signed(&mut self, block: &Block<'_>, signers: &Signers) -> Executed {
        let mut budget = ResultBudget::default();
        let mut position = 0;
        self.kv.execute_by(block, |kv, operation| {
            let context = Context::new(block.timestamp_us, signers.of(position), signers.rules());
            position += 1;

            if let Some(queries) = &self.queries
                && let Some(query) = typed::as_query(operation)
            {
                let state = State::new(kv, &self.index, context);
                let answer = || (queries.answer)(&self.handler, query, &state);
                return budget.spend(signers, context.signer(), answer);
            }
            apply(&self.handler, kv, &mut self.index, operation, context)
        })
    }

    fn operation_to_json(&self, operation: &[u8]) -> Value {
        typed::request_to_json(operation)
    }

    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        if let Some(query) = typed::query_from_json(operation) {
            let bytes = typed::encode_query(query).map_err(check_error)?;
            self.check_under(newest_rules(self), &bytes)?;
            return Ok(bytes);
        }

        let read = H::Operation::deserialize(operation).map_err(check_error)?;
        self.handler.check_under(newest_rules(self), &read)?;
        serde_json::to_vec(&read).map_err(check_error)
    }

    fn reach(&self, operation: &[u8]) -> Reach {
        typed::reach(operation)
    }

    fn first_operation(&self) -> Option<Value> {
        serde_json::to_value(self.handler.first_operation()?).ok()
    }

    fn height(&self) -> u64 {
        self.kv.height()
    }

    fn state_digest(&self) -> Digest {
        self.kv.state_digest()
    }

    fn reader(&self) -> Arc<dyn Reader> {
        self.kv.reader()
    }

    fn verify(
        &self,
        root: &Digest,
        key: &[u8],
        proof: &[u8],
    ) -> Result<Option<Bytes>, VerifyError> {
        self.kv.verify(root, key, proof)
    }

    fn retain(&mut self, height: u64, root: &Digest) -> bool {
        self.kv.retain(height, root)
    }

    fn release(&mut self, below: u64) {
        self.kv.release(below);
    }

    fn snapshot(&self, piece_bytes: usize) -> Snapshot {
        self.kv.snapshot(piece_bytes)
    }

    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError> {
        self.index = KeyIndex::default();
        self.kv.restore(chunks)
    }

    fn drain_changes(&mut self) -> Vec<Change> {
        self.kv.drain_changes()
    }

    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        self.kv.entries()
    }

    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError> {
        self.index = KeyIndex::default();
        self.kv.load(entries, height)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ENTRY_BYTES, state_bytes};
    use super::*;
    use crate::tests::execute;

    /// Puts each word under the next one, and refuses in the middle where a word says so.
    struct Words;

    #[derive(Serialize, Deserialize)]
    struct Text(String);

    impl Handler for Words {
        type Operation = Text;

        fn check(&self, Text(text): &Text) -> Result<(), CheckError> {
            let reason = "write some words".to_owned();
            (!text.is_empty())
                .then_some(())
                .ok_or(CheckError { reason })
        }

        fn apply(&self, Text(text): Text, state: &mut State<'_>) -> Result<Bytes, Outcome> {
            for word in text.split(' ') {
                match word {
                    "no" => return Err(refused(7, "no".to_owned())),
                    "done" => return Err(refused(0, "a refusal is not done".to_owned())),
                    _ if word.starts_with('-') => state.remove(&word[1..]),
                    _ => state.put(word, text.clone())?,
                }
            }
            Ok(Bytes::new())
        }
    }

    fn run(application: &mut Handled<Words>, texts: &[&str]) -> Vec<u16> {
        let operations: Vec<Vec<u8>> = texts
            .iter()
            .map(|text| serde_json::to_vec(text).expect("text"))
            .collect();
        let done = execute(application, true, &operations);
        assert_eq!(done.state_root, Some(application.kv.map().root()));
        done.results.iter().map(|outcome| outcome.code).collect()
    }

    fn keys(application: &Handled<Words>) -> Vec<Bytes> {
        application.entries().map(|(key, _)| key).collect()
    }

    #[test]
    fn an_operation_that_is_refused_changes_nothing() {
        let mut application = Handled::new(Words);
        assert_eq!(run(&mut application, &["a b", "c no", "-a d"]), [0, 7, 0]);
        assert_eq!(keys(&application), ["b", "d"]);
        let changes = application.drain_changes().into_iter();
        let changes: Vec<_> = changes.map(|(key, value)| (key, value.is_some())).collect();
        let want = [("a", false), ("b", true), ("d", true)];
        assert_eq!(
            changes,
            want.map(|(key, is_set)| (Bytes::from(key), is_set))
        );
        assert_eq!(
            run(&mut application, &["-b no", "", "-b done", "-none"]),
            [7, UNFIT, UNFIT, 0]
        );
        assert_eq!(keys(&application), ["b", "d"]);
        assert!(application.drain_changes().is_empty());
    }

    /// Puts and removes keys like `Words`, and returns all keys as it sees them afterwards.
    struct Lister;

    fn listed(entries: impl Iterator<Item = (Bytes, Bytes)>) -> String {
        let keys = entries.map(|(key, _)| String::from_utf8_lossy(&key).into_owned());
        keys.collect::<Vec<_>>().join(" ")
    }

    impl Handler for Lister {
        type Operation = Text;

        fn apply(&self, text: Text, state: &mut State<'_>) -> Result<Bytes, Outcome> {
            Words.apply(text, state)?;
            Ok(listed(state.with_prefix("")).into())
        }
    }

    impl QueryHandler for Lister {
        type Query = (String, String);
        type Answer = [String; 3];

        fn query(&self, (start, end): Self::Query, state: &State<'_>) -> Self::Answer {
            [
                listed(state.range(&start..&end)),
                listed(state.range(&start..&end).rev()),
                listed(state.with_prefix(&start)),
            ]
        }
    }

    #[test]
    fn scans_see_earlier_operations_and_own_writes_in_key_order() {
        let mut unscanned = Handled::new(Words);
        run(&mut unscanned, &["d b ba"]);
        let mut application = Handled::with_queries(Lister);
        execute(&mut application, true, &[br#""forgotten""#.to_vec()]);
        let mut entries = unscanned.entries().map(Ok);
        application.load(&mut entries, 1).expect("load");

        let cases = [
            (r#""c -d a""#, "a b ba c"),
            (r#""e -a no""#, "no"),
            (r#""-c bb""#, "a b ba bb"),
            (r#"?["b", "bb"]"#, r#"["b ba","ba b","b ba bb"]"#),
            (r#"?["b", "b"]"#, r#"["","","b ba bb"]"#),
            (r#"?["z", "a"]"#, r#"["","",""]"#),
        ];
        let requests = cases.map(|(request, _)| request.as_bytes().to_vec());
        let results = execute(&mut application, true, &requests).results;
        for ((request, want), result) in cases.iter().zip(results) {
            assert_eq!(result.bytes, want, "{request}");
        }
    }

    #[test]
    fn a_handler_without_queries_rejects_them() {
        let query = br#"?["a", "b"]"#;
        assert!(Handled::new(Lister).check(query).is_err());
        assert_eq!(Handled::with_queries(Lister).check_submitted(query), Ok(()));
    }

    /// Returns the name of its operation's signer.
    struct WhoSigned;

    impl Handler for WhoSigned {
        type Operation = ();

        fn apply(&self, (): (), state: &mut State<'_>) -> Result<Bytes, Outcome> {
            Ok(state.signer().name().unwrap_or_default().into())
        }
    }

    #[test]
    fn each_operation_is_executed_with_its_own_signer() {
        let member = |name: &str| Signer::Member {
            key: consortium_crypto::PublicKey(Digest::ZERO),
            member: name.into(),
        };
        let signers = Signers::new(vec![member("alice"), member("bob")], Default::default());
        let block = Block {
            height: 1,
            timestamp_us: 0,
            operations: &[b"null", b"null"],
            sealed: true,
        };
        let done = Handled::new(WhoSigned).execute_signed(&block, &signers);
        let names: Vec<_> = done
            .results
            .into_iter()
            .map(|outcome| outcome.bytes)
            .collect();
        assert_eq!(names, ["alice", "bob"]);
    }

    /// Returns its operation, which is any JSON value.
    struct Echo;

    impl Handler for Echo {
        type Operation = Value;

        fn apply(&self, operation: Value, _: &mut State<'_>) -> Result<Bytes, Outcome> {
            Ok(operation.to_string().into())
        }
    }

    #[test]
    fn a_repeated_field_is_rejected_from_a_client_but_executes_if_another_member_admitted_it() {
        let (mut application, operation) = (Handled::new(Echo), br#"{"a": 1, "a": 2}"#);
        let rejected = application
            .check_submitted(operation)
            .expect_err("repeated");
        assert!(
            rejected.reason.contains("duplicate field `a`"),
            "{rejected}"
        );
        assert_eq!(application.check(operation), Ok(()));
        let executed = execute(&mut application, false, &[operation.to_vec()]);
        assert_eq!(executed.results[0].bytes, r#"{"a":2}"#);
    }

    #[test]
    fn entries_keep_their_bounds() {
        let mut application = Handled::new(Words);
        let long = "k".repeat(super::super::KEY_BYTES_MAX + 1);
        assert_eq!(
            run(&mut application, &["a", &format!("b {long}")]),
            [0, UNFIT]
        );
        application.kv.state_bytes_max = state_bytes(application.kv.map()) + ENTRY_BYTES;
        assert_eq!(run(&mut application, &["a b", "-a b", "b"]), [FULL, 0, 0]);
        assert_eq!(keys(&application), ["b"]);
    }
}
