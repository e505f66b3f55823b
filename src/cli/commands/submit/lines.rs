//! `submit -`, which reads one operation per line from standard input.
//!
//! Many lines are in flight at once, and their results are printed in input order. If the input is
//! a file, it is parsed completely before anything is sent. A pipe is parsed as it arrives, so
//! after an invalid line the command waits for the results of the lines already sent, and then
//! fails.

use std::cell::Cell;
use std::collections::{HashSet, VecDeque};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::AsFd;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Instant;

use bytes::Bytes;
use consortium_api::{Outcome, Submitted, Wait};
use consortium_application::kv;
use consortium_blocks::{Chance, WithChance, saved_text};
use consortium_engine_client::{Client, Keystore};
use futures_util::StreamExt;
use futures_util::stream::{FuturesOrdered, unfold};
use tokio::sync::mpsc;

use crate::commands::submit::line::operation_of_line;
use crate::commands::submit::retry::{self, has_succeeded};
use crate::commands::submit::{Answer, row, send};
use crate::shared::outcome::{Kind, rejection};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::Output;

/// The maximum number of lines in flight.
const IN_FLIGHT_MAX: usize = 4_096;
/// How many reads of a pipe can wait to be parsed, and the size of each, apart from its last line.
const CHUNKS_MAX: usize = 256;
const CHUNK_BYTES: usize = 64 << 10;

/// The options that apply to every line.
pub struct LineOptions {
    pub(super) wait: Wait,
    /// The error probability to print with each result, if finality is probabilistic.
    pub(super) chance: Option<Chance>,
    /// The name of the application that parses JSON lines.
    pub(super) application: String,
    /// The `--id` prefix. Line n gets the id `PREFIX:n`, so the same input can safely be submitted
    /// again.
    pub(super) named: Option<(Keystore, String)>,
}

impl LineOptions {
    fn id_of_line(&self, number: u64) -> Option<String> {
        let (_, prefix) = self.named.as_ref()?;
        Some(format!("{prefix}:{number}"))
    }

    async fn send<S: Sender>(
        &self,
        sender: &S,
        line: Line<S>,
        wait: Wait,
    ) -> (Line<S>, Result<Answer, Failure>) {
        let id = self.id_of_line(line.number);
        let keystore = self.named.as_ref().map(|(keystore, _)| keystore);
        let named = keystore.zip(id.as_deref());

        let result = sender.send(&line.prepared.checked, named, wait).await;
        (line, result)
    }
}

/// Checks and submits the lines.
pub trait Sender {
    /// An operation that may be sent.
    type Checked;
    /// The state that the check of one line leaves for the next.
    type Memory: Default;

    /// Checks the operation of the next line.
    async fn check(
        &self,
        memory: &mut Self::Memory,
        line: Unchecked<'_>,
    ) -> Result<Prepared<Self::Checked>, Failure>;

    /// Submits an operation, with the idempotency id in `named` if there is one.
    async fn send(
        &self,
        checked: &Self::Checked,
        named: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Answer, Failure>;

    /// Explains an unsuccessful `outcome`. The explanation is reused for the same outcome.
    async fn explain(&self, operation: &[u8], outcome: &Outcome) -> Failure {
        rejection(operation, outcome)
    }

    /// Adds to the explanation of a rejection what is particular to one transaction.
    async fn locate(&self, failure: Failure, _operation: &[u8], _submitted: &Submitted) -> Failure {
        failure
    }
}

/// A line that has been read.
pub struct Unchecked<'a> {
    /// Its encoded operation.
    pub operation: &'a Bytes,
    /// Its idempotency id.
    pub id: Option<&'a str>,
    /// When it was read, unless all lines were read at the start.
    pub read_at: Option<Instant>,
    /// Whether earlier lines are in flight.
    pub is_busy: bool,
}

/// A line that has passed its check.
pub struct Prepared<C> {
    /// What to send.
    pub checked: C,
    /// The keys that no other line in flight may name. Lines with ids are separate requests, so a
    /// later one could otherwise overtake one that the ledger has postponed.
    pub keys: Vec<Bytes>,
    /// Whether it must wait for all earlier lines, and later lines for its result.
    pub is_alone: bool,
}

impl Sender for Client {
    type Checked = Bytes;
    type Memory = ();

    async fn check(&self, (): &mut (), line: Unchecked<'_>) -> Result<Prepared<Bytes>, Failure> {
        Ok(Prepared {
            checked: line.operation.clone(),
            keys: line
                .id
                .map(|_| keys_in_kv(line.operation))
                .unwrap_or_default(),
            is_alone: false,
        })
    }

    async fn send(
        &self,
        operation: &Bytes,
        named: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Answer, Failure> {
        send(self, operation.clone(), named, wait).await
    }
}

/// Returns the key of `operation`, if it is one of `kv`.
pub fn keys_in_kv(operation: &[u8]) -> Vec<Bytes> {
    let key = kv::Operation::from_bytes(operation)
        .ok()
        .and_then(|operation| operation.key());
    Vec::from_iter(key.map(Bytes::copy_from_slice))
}

/// A parsed and checked input line.
struct Line<S: Sender> {
    number: u64,
    operation: Bytes,
    prepared: Prepared<S::Checked>,
}

/// Submits every line of standard input and prints one result per line.
pub async fn submit<S: Sender>(
    common: &Common,
    options: &LineOptions,
    sender: &S,
) -> Result<ExitCode, Failure> {
    let output = Output::new(common);
    let is_busy = &Cell::new(false);
    let input = (Input::open(&options.application)?, S::Memory::default());
    let lines = unfold(input, async |(mut source, mut check)| {
        let line = next_line(options, sender, &mut source, &mut check, is_busy).await;
        Some((line.transpose()?, (source, check)))
    });
    let mut lines = pin!(lines.fuse());

    let mut in_flight = FuturesOrdered::new();
    let mut code = ExitCode::SUCCESS;
    let mut failure = None;
    let mut rejections = Rejections::default();
    // Some lines must be sent alone, for example one that changes how later ones are checked.
    // Such a line waits for all earlier lines, and later lines wait for its result.
    let mut waiting = None;
    let mut is_alone = false;
    // The next line is held back while a line in flight names one of its keys.
    let mut next = None;
    let mut busy_keys = HashSet::new();

    loop {
        if in_flight.is_empty() {
            is_alone = false;
            if let Some(line) = waiting.take()
                && failure.is_none()
            {
                is_alone = true;
                in_flight.push_back(options.send(sender, line, Wait::Durable));
            }
        }

        let is_free =
            |line: &mut Line<S>| !line.prepared.keys.iter().any(|key| busy_keys.contains(key));
        if let Some(line) = next.take_if(is_free)
            && failure.is_none()
        {
            busy_keys.extend(line.prepared.keys.iter().cloned());
            in_flight.push_back(options.send(sender, line, options.wait));
        }

        let is_held = is_alone || waiting.is_some() || next.is_some();
        let has_room = !is_held && in_flight.len() < IN_FLIGHT_MAX;
        is_busy.set(!in_flight.is_empty());
        tokio::select! {
            biased;
            Some(result) = in_flight.next(), if !in_flight.is_empty() => {
                let (line, result): (Line<S>, Result<Answer, Failure>) = result;
                for key in &line.prepared.keys {
                    busy_keys.remove(key);
                }
                let operation = &line.operation;
                match result {
                    Ok(answer) => {
                        let submitted = &answer.submitted;
                        let text = || row(Kind::of(operation), submitted, options.chance);
                        let json = WithChance::new(&answer, options.chance);
                        output.line(&json, |_| text() + &answer.list_keys("  key "))?;
                        if let Some(outcome) = submitted.result.clone()
                            && outcome.code != 0
                        {
                            let rejected = rejections.explain(sender, operation, outcome).await;
                            let rejected = sender.locate(rejected, operation, submitted).await;
                            code = at_line(line.number, rejected).report(common);
                        }
                    }
                    Err(error) if has_succeeded(&error) => {
                        retry::print(output)?;
                    }
                    Err(error) if error.first_attempt.is_some() => {
                        code = at_line(line.number, error).report(common);
                    }
                    Err(error) => {
                        // Later lines may still execute, so keep waiting for their results.
                        let error = at_line(line.number, error);
                        match &failure {
                            None => failure = Some(error),
                            Some(_) => error.print(),
                        }
                    }
                }
            }
            line = lines.next(), if failure.is_none() && has_room && !lines.is_done() => {
                match line {
                    Some(Ok(line)) if line.prepared.is_alone => waiting = Some(line),
                    Some(Ok(line)) => next = Some(line),
                    Some(Err(error)) => failure = Some(error),
                    None => {}
                }
            }
            else => return failure.map_or(Ok(code), Err),
        }
    }
}

/// Reads and checks the next line.
async fn next_line<S: Sender>(
    options: &LineOptions,
    sender: &S,
    source: &mut Input,
    memory: &mut S::Memory,
    is_busy: &Cell<bool>,
) -> Result<Option<Line<S>>, Failure> {
    let Some((number, operation)) = source.next(&options.application).await? else {
        return Ok(None);
    };

    let id = options.id_of_line(number);
    let line = Unchecked {
        operation: &operation,
        id: id.as_deref(),
        read_at: source.read_at(),
        is_busy: is_busy.get(),
    };
    let prepared = sender.check(memory, line).await;
    let prepared = prepared.map_err(|error| at_line(number, error))?;
    Ok(Some(Line {
        number,
        operation,
        prepared,
    }))
}

/// A cache of the explanations for recent rejections. Building an explanation can take a query to
/// the ledger, and a long input tends to repeat the same mistake on every line.
#[derive(Default)]
struct Rejections {
    recent: VecDeque<(Outcome, Failure)>,
}

impl Rejections {
    const REMEMBERED_MAX: usize = 64;

    async fn explain(
        &mut self,
        sender: &impl Sender,
        operation: &[u8],
        outcome: Outcome,
    ) -> Failure {
        if let Some((_, failure)) = self.recent.iter().find(|(known, _)| *known == outcome) {
            return failure.clone();
        }

        let failure = sender.explain(operation, &outcome).await;
        self.recent.push_front((outcome, failure.clone()));
        self.recent.truncate(Self::REMEMBERED_MAX);
        failure
    }
}

fn unreadable_input(error: std::io::Error) -> Failure {
    let what = format!("cannot read standard input: {error}");
    Failure::refused(
        ErrorName::FileError,
        what,
        "redirect standard input from a file or a pipe",
    )
}

fn at_line(number: u64, failure: Failure) -> Failure {
    Failure {
        what: format!("line {number}: {}", failure.what),
        ..failure
    }
}

/// The input, with line numbers that start at 1.
enum Input {
    /// A file, which has been parsed completely.
    Whole(VecDeque<(u64, Bytes)>),
    /// A pipe, with the number of lines read so far.
    Pipe(Pipe, u64),
}

/// A pipe that a thread reads ahead, so that one lookup of the spaces serves many lines.
struct Pipe {
    chunks: mpsc::Receiver<(std::io::Result<Vec<u8>>, Instant)>,
    /// The rest of the current chunk, and when that was read.
    lines: VecDeque<Vec<u8>>,
    read_at: Instant,
}

impl Pipe {
    fn open() -> Self {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        std::thread::spawn(move || {
            let mut input = BufReader::with_capacity(CHUNK_BYTES, std::io::stdin());
            let mut chunks = std::iter::from_fn(|| whole_lines(&mut input).transpose());
            chunks.try_for_each(|chunk| sender.blocking_send((chunk, Instant::now())))
        });
        Self {
            chunks,
            lines: VecDeque::new(),
            read_at: Instant::now(),
        }
    }

    async fn next(&mut self) -> std::io::Result<Option<Vec<u8>>> {
        if self.lines.is_empty()
            && let Some((chunk, read_at)) = self.chunks.recv().await
        {
            self.lines = BufRead::split(&chunk?[..], b'\n').collect::<Result<_, _>>()?;
            self.read_at = read_at;
        }
        Ok(self.lines.pop_front())
    }
}

/// Waits for a line, and returns it together with the further lines that have already arrived.
fn whole_lines(input: &mut BufReader<impl Read>) -> std::io::Result<Option<Vec<u8>>> {
    let mut chunk = Vec::new();
    input.read_until(b'\n', &mut chunk)?;

    if let Some(last) = input.buffer().iter().rposition(|byte| *byte == b'\n') {
        chunk.extend_from_slice(&input.buffer()[..=last]);
        input.consume(last + 1);
    }
    Ok((!chunk.is_empty()).then_some(chunk))
}

impl Input {
    fn open(application: &str) -> Result<Self, Failure> {
        let given = std::io::stdin()
            .as_fd()
            .try_clone_to_owned()
            .map(File::from);
        let is_file = given.and_then(|file| file.metadata());
        if !is_file.is_ok_and(|about| about.is_file()) {
            return Ok(Self::Pipe(Pipe::open(), 0));
        }

        let mut bytes = Vec::new();
        std::io::stdin()
            .read_to_end(&mut bytes)
            .map_err(unreadable_input)?;
        Self::whole(&bytes, application)
    }

    fn whole(bytes: &[u8], application: &str) -> Result<Self, Failure> {
        let text = saved_text(bytes).map_err(|error| {
            Failure::usage(
                ErrorName::InvalidEncoding,
                error,
                "nothing was sent; save the file as UTF-8 and try again",
            )
        })?;

        let mut lines = VecDeque::new();
        for (number, line) in (1..).zip(text.lines()) {
            let operation = operation_of_line(line, application);
            let operation = operation.map_err(|error| at_line(number, error))?;
            lines.extend(operation.map(|operation| (number, operation)));
        }
        Ok(Self::Whole(lines))
    }

    /// Returns when the last line was read, unless all lines were read at the start.
    fn read_at(&self) -> Option<Instant> {
        match self {
            Self::Whole(_) => None,
            Self::Pipe(pipe, _) => Some(pipe.read_at),
        }
    }

    /// Returns the next operation and its line number.
    async fn next(&mut self, application: &str) -> Result<Option<(u64, Bytes)>, Failure> {
        let (pipe, number) = match self {
            Self::Whole(lines) => return Ok(lines.pop_front()),
            Self::Pipe(pipe, number) => (pipe, number),
        };

        while let Some(piece) = pipe.next().await.map_err(unreadable_input)? {
            *number += 1;
            check_not_utf_16(&piece).map_err(|error| at_line(*number, error))?;
            let text = match *number {
                1 => saved_text(&piece).map_err(|error| error.to_string()),
                _ => String::from_utf8(piece).map_err(|_| "the line is not valid UTF-8".to_owned()),
            };
            let text = text.map_err(|error| {
                Failure::usage(
                    ErrorName::InvalidEncoding,
                    error,
                    "convert the input to UTF-8",
                )
            });

            let operation = text.and_then(|text| operation_of_line(one_line(&text)?, application));
            let operation = operation.map_err(|error| at_line(*number, error))?;
            if let Some(operation) = operation {
                return Ok(Some((*number, operation)));
            }
        }
        Ok(None)
    }
}

/// Rejects UTF-16 in a pipe, by its byte order mark or the zero byte of an ASCII character. We
/// split piped input at the byte 0x0A, which in UTF-16 is also half of characters such as `上`.
fn check_not_utf_16(line: &[u8]) -> Result<(), Failure> {
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, ..] | [_, 0, ..] = line {
        return Err(Failure::usage(
            ErrorName::InvalidEncoding,
            "the input is UTF-16, which cannot be read from a pipe",
            "pipe it through `iconv -f utf-16 -t utf-8`, or redirect standard input from a file",
        ));
    }
    Ok(())
}

/// Rejects input whose lines end with a bare carriage return. We split piped input at line feeds,
/// so such input would be read as a single line. If it began with a comment, all of it would be
/// silently ignored.
fn one_line(text: &str) -> Result<&str, Failure> {
    if text.trim_end().contains('\n') {
        Err(Failure::usage(
            ErrorName::InvalidEncoding,
            "the lines end with carriage returns instead of line feeds",
            "pipe the input through `tr '\\r' '\\n'`",
        ))
    } else {
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(source: Input) -> Vec<u64> {
        match source {
            Input::Whole(lines) => lines.into_iter().map(|(number, _)| number).collect(),
            Input::Pipe(..) => panic!("a file"),
        }
    }

    #[test]
    fn the_first_line_of_piped_utf_16_is_refused() {
        for text in ["\u{feff}put b1 Büro上海\r\n", "put b1 Büro上海\r\n"] {
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes = Vec::from_iter(text.encode_utf16().flat_map(unit));
                let first = bytes.split(|byte| *byte == b'\n').next().expect("a line");
                let refused = check_not_utf_16(first).expect_err("UTF-16").what;
                assert!(refused.contains("UTF-16"), "{refused}");
            }
            assert!(check_not_utf_16(text.as_bytes()).is_ok());
        }
    }

    #[test]
    fn a_file_is_understood_whole_or_refused_with_its_line() {
        let text = "# orders\r\nput a 1\r\n\r\nput b 2";
        let old = "# orders\rput a 1\r\rput b 2\r";
        let units = text.encode_utf16().flat_map(|unit| unit.to_le_bytes());
        let wide: Vec<u8> = [0xff, 0xfe].into_iter().chain(units).collect();
        for bytes in [text.as_bytes(), &wide, old.as_bytes()] {
            let source = Input::whole(bytes, "kv").map(numbers);
            assert_eq!(source.expect("a list"), [2, 4]);
        }
        let piped = saved_text(old.as_bytes()).expect("text");
        assert!(one_line(&piped).is_err(), "a comment hides no operation");
        assert_eq!(one_line("put a 1\n").expect("one"), "put a 1\n");
        let refused = Input::whole(b"put a 1\npaid b 2\nput c 3", "kv").err();
        let refused = refused.expect("no operation").what;
        assert!(refused.starts_with("line 2: "), "{refused}");
        let latin = Input::whole(b"put a 1\nput caf\xe9 2", "kv").err();
        let latin = latin.expect("no UTF-8").what;
        assert!(
            latin.contains("line 2") && latin.contains("Latin-1"),
            "{latin}"
        );
    }
}
