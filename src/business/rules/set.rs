//! The rules of one space: compiling them, their stored form, and checking a write.

use std::fmt::Write;

use crate::context::Context;
use crate::evaluate::Evaluator;
use crate::mentions::{collect_signers, collect_suffixes, divides_amount, uses_key_name};
use crate::parser::parse;
use crate::reads::{Analysis, Read};
use crate::rejection::{Reason, Rejection};
use crate::revealed::Revealed;
use crate::revision::Revision;
use crate::source::SourceErrorKind::{Limit, Syntax};
use crate::source::{Problem, SourceError, is_deceptive};
use crate::steps::Steps;
use crate::tree::{Input, Node, Unary};
use crate::value::Scratch;

/// The most rules that one space can have.
pub const RULES_MAX: usize = 32;
/// The maximum size of the stored form of a [`RuleSet`].
pub const RULES_BYTES_MAX: usize = 4096;
/// The most rules of a [large](RuleSet::large) set.
pub const LARGE_RULES_MAX: usize = 128;
/// The maximum size of the stored form of a [large](RuleSet::large) set.
pub const LARGE_RULES_BYTES_MAX: usize = 16_384;

/// The first byte of the stored form. It is the same in all revisions, because released clients
/// reject the proof of a set with any other.
const LANGUAGE: u8 = 1;
const MESSAGE_BYTES_MAX: usize = 200;
/// The white space that is removed from both ends of an expression.
pub(crate) const BLANKS: [char; 3] = [' ', '\t', '\n'];

/// A condition, and the message for a write that does not meet it.
#[derive(Clone, Debug)]
pub struct Rule {
    message: String,
    expression: String,
    pub(crate) root: Node,
    uses_values: bool,
    /// Whether the result can differ between the keys of one transaction.
    depends_on_key: bool,
    uses_contents: bool,
    uses_key_name: bool,
}

impl Rule {
    /// Returns the message, which is also the rule's name.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the condition as its author wrote it.
    pub fn expression(&self) -> &str {
        &self.expression
    }

    /// Returns whether the rule mentions `old`, `new` or `changes`.
    pub fn uses_values(&self) -> bool {
        self.uses_values
    }

    /// Returns whether the rule does more with `old` or `new` than compare it with `null`, which
    /// fails if the value is hidden.
    pub fn uses_contents(&self) -> bool {
        self.uses_contents
    }

    /// Returns whether the rule examines `key`, which ends in a hash if the space hides its names.
    pub fn uses_key_name(&self) -> bool {
        self.uses_key_name
    }

    /// Returns whether the rule examines the old value, the transaction's other changes or the list
    /// of signers. It can then be false for one write of a value, and true for another.
    pub fn depends_on_transaction(&self) -> bool {
        self.root.uses_contents(&[Input::Old])
            || self.root.mentions(&[Input::Changes, Input::Signers])
    }

    /// Returns whether the rule mentions `height`, which starts again on a successor ledger.
    pub fn uses_height(&self) -> bool {
        self.root.mentions(&[Input::Height])
    }

    /// Returns whether the rule calls `company`, which only the members can answer.
    pub fn uses_companies(&self) -> bool {
        self.root.calls(Unary::Company)
    }

    /// Returns whether the rule drops the remainder of a division with a stored number, although
    /// its author has not converted that number to an integer.
    pub fn divides_amount(&self) -> bool {
        divides_amount(&self.root)
    }

    /// Returns whether the rule has the form `onForget(...)`, so that it applies to the erasure of
    /// a key and not to writes.
    pub fn is_for_forget(&self) -> bool {
        matches!(self.root, Node::Unary(Unary::OnForget, _))
    }

    pub(crate) fn check<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Result<(), Reason> {
        if self.is_for_forget() != evaluator.context.forgetting().is_some() {
            return Ok(());
        }

        // Read the new value even if this write does not need it. Otherwise `old == null || …`
        // would admit a first value that is not JSON, and fail on every later change of it.
        if self.uses_values
            && let Err(failure) = evaluator.input(Input::New)
        {
            return Err(evaluator.explain(failure));
        }

        // A rule about the whole transaction would otherwise take quadratic time.
        let is_known = evaluator.heap.revision >= Revision::Second
            && !self.depends_on_key
            && evaluator.context.is_repeated();
        if is_known {
            return Ok(());
        }

        match evaluator.condition(&self.root, &"the test for true") {
            Ok(true) => Ok(()),
            Ok(false) => Err(Reason::False),
            Err(failure) => Err(evaluator.explain(failure)),
        }
    }
}

impl PartialEq for Rule {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message && self.expression == other.expression
    }
}

impl Eq for Rule {}

/// The compiled rules of a space, in the order in which they are checked. The default has none,
/// and is of the first revision.
#[derive(Clone, Debug, Default)]
pub struct RuleSet {
    rules: Vec<Rule>,
    pub(crate) literals: String,
    revision: Revision,
    /// Whether the limits of a large set apply. The stored form does not record it.
    is_large: bool,
}

impl PartialEq for RuleSet {
    fn eq(&self, other: &Self) -> bool {
        self.rules == other.rules && self.revision == other.revision
    }
}

impl Eq for RuleSet {}

impl RuleSet {
    /// Returns a set without rules, to which rules of this revision can be added.
    pub fn new(revision: Revision) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }

    /// Returns an empty set that can have [`LARGE_RULES_MAX`] rules in
    /// [`LARGE_RULES_BYTES_MAX`] bytes. The ledger accepts such a set only from a rulebook.
    pub fn large(revision: Revision) -> Self {
        Self {
            is_large: true,
            ..Self::new(revision)
        }
    }

    /// Returns the revision in which the rules are evaluated.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Moves the rules to `revision`, unless they already have a later one.
    pub fn raise_to(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    /// Compiles a rule and appends it.
    ///
    /// # Errors
    ///
    /// Returns [`SourceError`], with a position in `expression`, if the message or the expression
    /// is invalid or the set would become too large. The set is then unchanged.
    pub fn add(&mut self, message: &str, expression: &str) -> Result<(), SourceError> {
        let locate = |problem: Problem| problem.locate(expression);
        self.check_message(message).map_err(locate)?;
        self.compile(message, expression).map_err(locate)
    }

    pub(crate) fn check_message(&self, message: &str) -> Result<(), Problem> {
        if !(1..=MESSAGE_BYTES_MAX).contains(&message.len()) {
            Err(Limit.at(0, "a rule's message must have 1 to 200 bytes"))
        } else if message.contains(is_deceptive) || message.contains('"') {
            Err(Syntax.at(
                0,
                "a rule's message cannot contain '\"' or invisible characters",
            ))
        } else if self.rules.iter().any(|rule| rule.message == message) {
            Err(Syntax.at(0, "two rules have this message: give each its own"))
        } else if self.rules.len() == LARGE_RULES_MAX {
            Err(Limit.at(0, "a space can have at most 128 rules: join some with &&"))
        } else if self.rules.len() == RULES_MAX && !self.is_large {
            Err(Limit.at(0, "a space can have at most 32 rules: join some with &&"))
        } else {
            Ok(())
        }
    }

    pub(crate) fn compile(&mut self, message: &str, source: &str) -> Result<(), Problem> {
        let expression = source.trim_matches(BLANKS);
        let bytes = self.to_bytes().len() + 3 + message.len() + expression.len();
        if bytes > RULES_BYTES_MAX && !self.is_large {
            return Err(Limit.at(0, "the rules of a space can have at most 4,096 bytes"));
        }
        if bytes > LARGE_RULES_BYTES_MAX {
            return Err(Limit.at(0, "the rules of a space can have at most 16,384 bytes"));
        }

        let length = self.literals.len();
        let root = parse(source, self.revision, &mut self.literals);
        let root = root.inspect_err(|_| self.literals.truncate(length))?;

        let in_changes = |fields: &[&str]| {
            root.mentions(&[Input::Changes]) && root.uses_field(fields, &self.literals)
        };
        self.rules.push(Rule {
            message: message.to_owned(),
            expression: expression.to_owned(),
            uses_values: root.mentions(&[Input::Old, Input::New, Input::Changes]),
            depends_on_key: root.mentions(&[Input::Key, Input::Old, Input::New]),
            uses_contents: root.uses_contents(&[Input::Old, Input::New])
                || in_changes(&["old", "new"]),
            uses_key_name: uses_key_name(&root) || in_changes(&["key"]),
            root,
        });
        Ok(())
    }

    /// Returns the rules.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns whether a rule about erasure mentions `written`, the time of a key's last change.
    pub fn erasure_reads_written(&self) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|rule| rule.root.mentions(&[Input::Written]))
    }

    /// Returns whether this set has every rule of `earlier`, unchanged. If it does not, replacing
    /// `earlier` with it counts as weakening the rules, whatever the expressions mean.
    pub fn includes(&self, earlier: &Self) -> bool {
        earlier.rules.iter().all(|rule| self.rules.contains(rule))
    }

    /// Returns the keys that the rules can read, if they belong to the space with this prefix.
    pub fn reads(&self, space: &[u8]) -> Vec<Read> {
        let mut reads = Vec::new();
        for (rule, Rule { root, .. }) in self.rules.iter().enumerate() {
            let analysis = Analysis {
                rule,
                literals: &self.literals,
                space,
            };
            analysis.collect(root, true, &mut reads);
        }

        reads.sort();
        reads.dedup();
        reads
    }

    /// Returns what the rules can reveal to a writer, if they belong to the space with this prefix.
    pub fn revealed(&self, space: &[u8]) -> Revealed {
        let mut revealed = Revealed::default();
        for (rule, Rule { root, .. }) in self.rules.iter().enumerate() {
            let analysis = Analysis {
                rule,
                literals: &self.literals,
                space,
            };
            revealed.add(&analysis, root);
        }
        revealed
    }

    /// Returns each rule with the literal names that it passes to `signed`, in ascending order.
    pub fn signers(&self) -> impl Iterator<Item = (&Rule, Vec<&str>)> {
        self.rules.iter().map(|rule| {
            let mut names = Vec::new();
            collect_signers(&rule.root, &self.literals, &mut Vec::new(), &mut names);
            names.sort_unstable();
            names.dedup();
            (rule, names)
        })
    }

    /// Returns the texts that the rules append to a signer's name, as in `signed(c + "/desk")`.
    pub fn client_suffixes(&self) -> Vec<&str> {
        let mut suffixes = Vec::new();
        for rule in &self.rules {
            collect_suffixes(&rule.root, &self.literals, &mut suffixes);
        }
        suffixes
    }

    /// Checks one write or erasure. Use the same `steps` for all the writes of an operation.
    ///
    /// # Errors
    ///
    /// Returns the [`Rejection`] of the first rule that is not true.
    pub fn check(
        &self,
        context: &mut dyn Context,
        steps: &mut Steps,
        scratch: &mut Scratch,
    ) -> Result<(), Rejection> {
        let heap = &mut scratch.0;
        let mut evaluator = Evaluator::new(&self.literals, self.revision, context, steps, heap);

        for (index, rule) in self.rules.iter().enumerate() {
            rule.check(&mut evaluator).map_err(|reason| Rejection {
                index,
                message: rule.message.clone(),
                reason,
            })?;
        }
        Ok(())
    }

    /// Returns the stored form.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![LANGUAGE, self.rules.len() as u8];
        for rule in &self.rules {
            out.push(rule.message.len() as u8);
            out.extend_from_slice(rule.message.as_bytes());
            out.extend_from_slice(&(rule.expression.len() as u16).to_le_bytes());
            out.extend_from_slice(rule.expression.as_bytes());
        }
        out
    }

    /// Compiles the stored form in the earliest revision that accepts it, for a reader who does not
    /// know the revision. Whatever is true in that revision is also true in the actual one. The set
    /// may be [large](RuleSet::large).
    pub fn from_any_bytes(bytes: &[u8]) -> Option<Self> {
        Self::from_bytes(bytes, Revision::First)
            .or_else(|| Self::from_bytes(bytes, Revision::Second))
            .or_else(|| Self::from_large_bytes(bytes, Revision::Second))
            .or_else(|| Self::from_large_bytes(bytes, Revision::Third))
            .or_else(|| Self::from_large_bytes(bytes, Revision::Fourth))
    }

    /// Compiles the stored form. Returns `None` unless [`RuleSet::to_bytes`] could have written it.
    pub fn from_bytes(bytes: &[u8], revision: Revision) -> Option<Self> {
        Self::read(bytes, Self::new(revision))
    }

    /// Compiles the stored form of a [large](RuleSet::large) set.
    pub fn from_large_bytes(bytes: &[u8], revision: Revision) -> Option<Self> {
        Self::read(bytes, Self::large(revision))
    }

    /// Adds the rules of the stored form to the empty `set`.
    fn read(bytes: &[u8], mut set: Self) -> Option<Self> {
        let (&count, mut rest) = bytes.strip_prefix(&[LANGUAGE])?.split_first()?;
        for _ in 0..count {
            let length = *rest.split_off_first()?;
            let message = str::from_utf8(rest.split_off(..usize::from(length))?).ok()?;
            let length = u16::from_le_bytes(rest.split_off(..2)?.try_into().ok()?);
            let expression = str::from_utf8(rest.split_off(..usize::from(length))?).ok()?;
            set.add(message, expression).ok()?;
        }

        (set.to_bytes() == bytes).then_some(set)
    }

    /// Returns a rule file with these rules.
    pub fn to_file(&self) -> String {
        let mut file = String::new();
        for rule in &self.rules {
            let message = rule.message.replace('\\', "\\\\");
            let expression = &rule.expression;
            let written = if !expression.contains(['\'', '\n']) {
                writeln!(file, "\"{message}\" = '{expression}'")
            } else if !expression.contains("'''") {
                writeln!(file, "\"{message}\" = '''\n{expression}\n'''")
            } else {
                let escaped = expression.replace('\\', "\\\\").replace('"', "\\\"");
                writeln!(file, "\"{message}\" = \"\"\"\n{escaped}\n\"\"\"")
            };
            written.expect("writing to a String must not fail");
        }
        file
    }
}

/// An expression of any type, for finding out what a part of a rule evaluates to.
#[derive(Clone, Debug)]
pub struct Expression {
    root: Node,
    literals: String,
    revision: Revision,
}

impl Expression {
    /// Compiles an expression.
    ///
    /// # Errors
    ///
    /// Returns [`SourceError`] if the expression is invalid or longer than a rule can be.
    pub fn compile(source: &str, revision: Revision) -> Result<Self, SourceError> {
        if source.len() > RULES_BYTES_MAX {
            return Err(Limit
                .at(0, "an expression can have at most 4,096 bytes")
                .locate(source));
        }

        let mut literals = String::new();
        let root =
            parse(source, revision, &mut literals).map_err(|problem| problem.locate(source))?;
        Ok(Self {
            root,
            literals,
            revision,
        })
    }

    /// Returns the value as a literal in printable ASCII. A long value is shortened.
    ///
    /// # Errors
    ///
    /// Returns the [`Reason`] for which the expression has no value.
    pub fn evaluate(&self, context: &mut dyn Context, steps: &mut Steps) -> Result<String, Reason> {
        let Scratch(heap) = &mut Scratch::default();
        let mut evaluator = Evaluator::new(&self.literals, self.revision, context, steps, heap);

        let value = evaluator.evaluate(&self.root);
        let value = value.map_err(|failure| evaluator.explain(failure))?;

        let mut text = String::new();
        evaluator.heap.show(value, RULES_BYTES_MAX, &mut text);
        Ok(text)
    }
}
