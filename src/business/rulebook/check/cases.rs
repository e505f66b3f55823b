//! Runs the test cases of a space. Each step of a case sees the records of the accepted ones.

use std::collections::BTreeMap;

use consortium_records::unstable::{TOTALS, ZERO_TOTAL};
use consortium_records::{Mode, Who, raw_fields};
use consortium_rules::unstable::{Scalar, evaluate_first};
use consortium_rules::{Case, Context, Example, Rule, Stored, names_signer};

use super::{Finding, Report};
use crate::derive::privacy::names_in;
use crate::derive::rules::formula_message;
use crate::derive::{Fields, Incomplete, Purpose, is_same};
use crate::private::{Group, PrivateRule, PrivateWrite, View};
use crate::read::{Step, TestCase, Values};
use crate::rulebook::Rulebook;
use crate::space::Space;

pub(super) fn run(rulebook: &Rulebook, space: &Space, report: &mut Report) {
    for test in &space.cases {
        match run_steps(rulebook, test) {
            Ok(()) => report.passed += 1,
            Err(reason) => {
                let message = format!("case \"{}\": {reason}", test.name);
                let failure = Finding::new(space, test.line, &message);
                report.failures.push(failure);
            }
        }
    }

    // A rule about a total rejects the writes of other spaces.
    let cases = rulebook.spaces.iter().flat_map(|space| &space.cases);
    let steps = cases.flat_map(|test| &test.steps);
    let concerns = |step: &&Step| {
        step.space == space.name || space.totals.iter().any(|total| total.source == step.space)
    };
    let rejections = Vec::from_iter(steps.filter(concerns).flat_map(|step| &step.case.rejected));

    for ((message, _), line) in space.written_rules.iter().zip(&space.rule_lines) {
        if !rejections.contains(&message) {
            let message = format!("no case is rejected by the rule \"{message}\"");
            report.uncovered.push(Finding::new(space, *line, &message));
        }
    }
}

/// The imagined ledger of one case.
struct Ledger<'a> {
    rulebook: &'a Rulebook,
    records: Values,
    /// When each record was written.
    times: BTreeMap<String, i64>,
}

fn run_steps(rulebook: &Rulebook, test: &TestCase) -> Result<(), String> {
    let mut records = rulebook.case_state.clone();
    records.extend(test.state.clone());
    let times = records.keys().map(|key| (key.clone(), test.now)).collect();
    let mut ledger = Ledger {
        rulebook,
        records,
        times,
    };

    for (step, number) in test.steps.iter().zip(1..) {
        match ledger.take(step) {
            Err(reason) if test.has_steps => return Err(format!("step {number}: {reason}")),
            outcome => outcome?,
        }
        ledger.check_expected(step)?;
    }
    Ok(())
}

impl Ledger<'_> {
    /// Tries the write of `step`, and keeps it if it is accepted.
    fn take(&mut self, step: &Step) -> Result<(), String> {
        let space = self.rulebook.space(&step.space);
        let mut case = step.case.clone();
        let example = &mut case.example;
        if step.uses_state {
            example.old = self.records.get(&example.key).cloned();
        } else {
            store(&mut self.records, &example.key, &example.old);
        }
        if let Some(set) = &step.set {
            example.new = Some(apply(space, example.old.as_deref(), set)?);
        }

        let before = totals_of(self.rulebook, &self.records);
        example.state = self.records.clone();
        example.state.extend(before.clone());
        example.fallbacks = zero_totals();
        example.written = self.times.clone();
        if let Err(problem) = complete(space, example) {
            return match &case.rejected {
                Some(expected) if *expected == problem => Ok(()),
                Some(expected) => Err(format!("expected rule \"{expected}\", but {problem}")),
                None => Err(format!("expected the write to be accepted, but {problem}")),
            };
        }

        let mut after = self.records.clone();
        let mut changes = example.changes.clone();
        changes.insert(example.key.clone(), example.new.clone());
        for (key, value) in &changes {
            store(&mut after, key, value);
        }
        for key in before.into_keys() {
            example.changes.insert(key, None);
        }
        for (key, total) in totals_of(self.rulebook, &after) {
            example.changes.insert(key, Some(total));
        }

        outcome(&mut case, space)?;
        if case.rejected.is_none() && case.example.forgetting.is_none() {
            self.records = after;
            let written = changes.into_keys().map(|key| (key, case.example.now));
            self.times.extend(written);
        }
        Ok(())
    }

    /// Compares the fields and totals that `step` expects with those after it.
    fn check_expected(&self, step: &Step) -> Result<(), String> {
        for (key, expected) in &step.expected {
            let (Some(space), Some(record)) = (
                self.rulebook.space_of(key.as_bytes()),
                self.records.get(key),
            ) else {
                return Err(format!("expected the record {key}, but there is none"));
            };

            let fields = Fields::parse(record.as_bytes());
            for (name, wanted) in raw_fields(expected.as_bytes()).unwrap_or_default() {
                let is_field = fields.get(&name).is_some() || space.field(&name).is_some();
                let found = if is_field {
                    fields.get(&name).map(str::to_owned)
                } else {
                    let figure = self.figure(space, key, &name);
                    Some(figure.map_err(|why| format!("cannot expect {name} of {key}: {why}"))?)
                };

                if !is_same(found.as_deref(), Some(&wanted)) {
                    let found = found.as_deref().unwrap_or("absent");
                    return Err(format!(
                        "expected {name} of {key} to be {wanted}, but it is {found}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the number that `source`, such as `stock["eur"]`, stands for in the record `key`.
    fn figure(&self, space: &Space, key: &str, source: &str) -> Result<String, String> {
        let expanded = names_in(&self.rulebook.spaces).expand(source, space, Purpose::Formula)?;
        let formula = PrivateRule::of_formula(space, "figure", &expanded.text)?;

        let mut example = Example::default();
        example.key = key.into();
        example.new = self.records.get(key).cloned();
        example.state = self.records.clone();
        example
            .state
            .extend(totals_of(self.rulebook, &self.records));
        example.fallbacks = zero_totals();

        let steps = &mut example.steps();
        match evaluate_first(&formula.compiled, &mut example, steps) {
            Ok(Scalar::Number(number)) => Ok(number),
            Ok(Scalar::Null | Scalar::Bool(_) | Scalar::Text(_)) => Err("it is no number".into()),
            Err(reason) => Err(reason.to_string()),
        }
    }
}

fn store(records: &mut Values, key: &str, value: &Option<String>) {
    match value {
        Some(value) => records.insert(key.into(), value.clone()),
        None => records.remove(key),
    };
}

/// As on the ledger, a total without an entry is zero.
fn zero_totals() -> Values {
    Values::from([(TOTALS.into(), String::from_utf8_lossy(ZERO_TOTAL).into())])
}

/// Returns `old` with the fields of `set`, and without the computed ones that `set` does not state.
fn apply(space: &Space, old: Option<&str>, set: &str) -> Result<String, String> {
    let old = old.ok_or("set needs the key of a record that exists")?;
    let mut fields = Fields::parse(old.as_bytes());
    for field in space.fields.iter().filter(|field| field.is_computed()) {
        fields.remove(&field.name);
    }
    for (name, value) in raw_fields(set.as_bytes()).unwrap_or_default() {
        fields.set(&name, &value);
    }
    Ok(String::from_utf8_lossy(&fields.to_json()).into())
}

/// Returns the entries of all totals over `records`.
fn totals_of(rulebook: &Rulebook, records: &Values) -> Values {
    let mut entries = Values::new();
    for space in &rulebook.spaces {
        let declared = space.totals.iter().map(|declared| &declared.total);
        for total in declared.chain(&space.kept_totals) {
            let records = records.iter();
            let records = records.map(|(key, record)| (key.as_bytes(), record.as_bytes()));
            for (key, value) in total.recount(records) {
                entries.insert(key, String::from_utf8_lossy(&value).into());
            }
        }
    }
    entries
}

/// Fills in the derived fields and the key of the write, as a client would. Otherwise returns the
/// message of the rule that it would break, or another reason.
fn complete(space: &Space, example: &mut Example) -> Result<(), String> {
    if !space.has_derived_fields() || example.new.is_none() {
        return Ok(());
    }

    let view = |value: Option<&String>| view_of(value.map(String::as_bytes).into());
    let mut write = PrivateWrite {
        key: example.key.clone().into(),
        old: view(example.old.as_ref()),
        new: view(example.new.as_ref()),
        now: example.now,
        ..PrivateWrite::default()
    };

    loop {
        let key = match space.complete(&write) {
            Ok(completed) => {
                example.key = String::from_utf8_lossy(&completed.key).into();
                example.new = Some(String::from_utf8_lossy(&completed.json).into());
                return Ok(());
            }
            Err(Incomplete::Needs(key)) => key,
            Err(Incomplete::Invalid(mismatch)) => return Err(mismatch.message),
            Err(Incomplete::Wrong { field, .. }) => {
                let message = space.field(&field).and_then(formula_message);
                return Err(message.unwrap_or(field));
            }
        };

        if let Some(time) = example.written.get(&*String::from_utf8_lossy(&key)) {
            write.written.insert(key.clone(), *time);
        }
        let before = view_of(example.get(&key).unwrap_or(Stored::Absent));
        let after = view_of(example.after(&key).unwrap_or(Stored::Absent));
        write.others.insert(key, (before, after));
    }
}

fn view_of(stored: Stored<'_>) -> View {
    let Stored::Plain(json) = stored else {
        return View::Absent;
    };
    View::Value {
        json: json.to_vec().into(),
        hidden: [].into(),
    }
}

fn outcome(case: &mut Case, space: &Space) -> Result<(), String> {
    let Some(expected) = &case.rejected else {
        case.run(&space.whole_rules)?;
        return match refusal(&case.example, space) {
            Some(why) => Err(format!("expected the write to be accepted, but {why}")),
            None => Ok(()),
        };
    };

    // An author need not know whether a generated rule is false or fails for a wrong value.
    let is_expected = |rule: &Rule| rule.message() == expected;
    let generated = &space.whole_rules.rules()[..space.generated_count()];
    let result = case.run(&space.whole_rules);
    if result.is_err() && generated.iter().any(is_expected) {
        case.is_error = !case.is_error;
        return case.run(&space.whole_rules).or(result);
    }
    result
}

/// Returns why the ledger would refuse the write before it comes to the rules. A case that names no
/// signers leaves open who writes.
fn refusal(write: &Example, space: &Space) -> Option<&'static str> {
    if write.forgetting.is_some() {
        return None;
    }

    let has_signed = |writer: &Who| {
        let name = writer.to_string();
        *writer == Who::Everybody || write.signers.iter().any(|who| names_signer(&name, who))
    };
    if !write.signers.is_empty() && !space.settings.writers.iter().any(has_signed) {
        return Some("none of its signers is a writer of the space");
    }

    if !write.signers.is_empty()
        && let (None, Some(new)) = (&write.old, &write.new)
        && !space
            .groups
            .iter()
            .all(|group| group.may_begin(new, &write.signers))
    {
        return Some("only a reader of a private field can give it its first value");
    }

    let old = write.old.as_deref()?;
    let lacks_reader = |group: &Group| !group.may_change(old, write.new.as_deref(), &write.signers);
    if !write.signers.is_empty() && space.groups.iter().any(lacks_reader) {
        return Some("only a reader of a private field can change it or its readers");
    }

    let grows = write.new.as_ref().is_some_and(|new| new.starts_with(old));
    match space.settings.mode {
        Mode::Once => Some("an entry of this space can be written only once"),
        Mode::Grow if !grows => Some("the space is append-only"),
        Mode::Grow | Mode::Change => None,
    }
}
