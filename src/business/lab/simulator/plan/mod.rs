//! Plans: business histories as text, with one step on each line.
//!
//! A step whose object does not exist does nothing, and most arguments have a default. Removing a
//! line or an argument from a plan therefore leaves a plan, which is all that shrinking needs.

pub(crate) mod generate;
mod probes;
mod scatter;
pub(crate) mod shrink;
mod swarm;
mod words;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

pub(crate) use self::words::*;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Determines the keys and the order of threads.
    pub(crate) seed: u64,
    /// The edits that make up the first rulebook.
    pub(crate) given: Vec<Arguments>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) company: Company,
    pub(crate) kind: Kind,
    pub(crate) arguments: Arguments,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Arguments {
    pub(crate) record: Option<Record>,
    pub(crate) edit: Option<Edit>,
    pub(crate) space: Option<Space>,
    pub(crate) change: Option<Change>,
    pub(crate) program: Option<Program>,
    pub(crate) fields: Vec<Field>,
    pub(crate) readers: Option<Readers>,
    pub(crate) holder: Option<Company>,
    pub(crate) with: Option<Company>,
    pub(crate) via: Option<Via>,
    pub(crate) slip: Option<Slip>,
    pub(crate) sheet: Option<Sheet>,
    pub(crate) fault: Option<Fault>,
    pub(crate) outage: Option<Outage>,
    pub(crate) span: Option<Span>,
    pub(crate) count: Option<u8>,
    pub(crate) flags: BTreeSet<Flag>,
}

impl Step {
    pub(crate) fn new(company: Company, kind: Kind) -> Self {
        Self {
            company,
            kind,
            arguments: Arguments::default(),
        }
    }

    pub(crate) fn on(company: Company, kind: Kind, record: Record) -> Self {
        let mut step = Self::new(company, kind);
        step.arguments.record = Some(record);
        step
    }

    pub(crate) fn record(&self) -> Record {
        self.arguments.record.expect("the parser requires a record")
    }

    pub(crate) fn program(&self) -> Program {
        self.arguments
            .program
            .expect("the parser requires a program")
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.arguments.flags.contains(&flag)
    }

    /// Returns whether the simulator disturbs the step on purpose.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.arguments.fault.is_some() || self.arguments.outage.is_some()
    }

    /// Returns the step's company, followed by the others if everybody takes the step.
    pub(crate) fn companies(&self) -> Vec<Company> {
        let mut companies = vec![self.company];
        if self.has(Flag::Everybody) {
            companies.extend(Company::ALL.iter().filter(|other| **other != self.company));
        }
        companies
    }
}

impl Arguments {
    fn parse(words: &[&str]) -> Result<Self, String> {
        let mut arguments = Self::default();
        for word in words {
            if let Some((name, value)) = word.split_once('=') {
                arguments.set(name, value)?;
            } else if let Some((space, number)) = word.split_once('/') {
                arguments.record = Some(Record {
                    space: space.parse()?,
                    number: number.parse()?,
                });
            } else {
                arguments.flags.insert(word.parse()?);
            }
        }
        Ok(arguments)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "edit" => self.edit = Some(value.parse()?),
            "space" => self.space = Some(value.parse()?),
            "change" => self.change = Some(value.parse()?),
            "program" => self.program = Some(value.parse()?),
            "fields" => self.fields = value.split(',').map(str::parse).collect::<Result<_, _>>()?,
            "readers" => self.readers = Some(value.parse()?),
            "holder" => self.holder = Some(value.parse()?),
            "with" => self.with = Some(value.parse()?),
            "via" => self.via = Some(value.parse()?),
            "slip" => self.slip = Some(value.parse()?),
            "sheet" => self.sheet = Some(value.parse()?),
            "fault" => self.fault = Some(value.parse()?),
            "outage" => self.outage = Some(value.parse()?),
            "for" => self.span = Some(value.parse()?),
            "count" => self.count = Some(value.parse().map_err(|_| "a count must be 0 to 255")?),
            _ => return Err(format!("there is no argument {name:?}")),
        }
        Ok(())
    }
}

impl Plan {
    fn add_line(&mut self, line: &str) -> Result<(), String> {
        let without_comment = line.split('#').next().unwrap_or_default();
        match &Vec::from_iter(without_comment.split_whitespace())[..] {
            [] => {}
            ["seed", seed] => self.seed = seed.parse().map_err(|_| "a seed must be a number")?,
            ["given", words @ ..] => self.given.push(Arguments::parse(words)?),
            [company, kind, words @ ..] => {
                let step = Step {
                    company: company.trim_end_matches(':').parse()?,
                    kind: kind.parse()?,
                    arguments: Arguments::parse(words)?,
                };
                if step.kind.needs_record() && step.arguments.record.is_none() {
                    return Err(format!("{kind} needs a record, such as packs/1"));
                }
                if step.kind.needs_program() && step.arguments.program.is_none() {
                    return Err(format!("{kind} needs a program, such as program=desk"));
                }
                self.steps.push(step);
            }
            [_] => return Err("a step needs a company and a kind, as in `bob: audit`".into()),
        }
        Ok(())
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut plan = Self::default();
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            plan.add_line(line)
                .map_err(|error| format!("line {}: {error}", index + 1))?;
        }
        Ok(plan)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        for edit in &self.given {
            writeln!(f, "given{edit}")?;
        }
        for step in &self.steps {
            writeln!(f, "{step}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}{}", self.company, self.kind, self.arguments)
    }
}

/// Prints a space before each argument.
impl fmt::Display for Arguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_argument(f, "", self.record)?;
        write_argument(f, "edit=", self.edit)?;
        write_argument(f, "space=", self.space)?;
        write_argument(f, "change=", self.change)?;
        write_argument(f, "program=", self.program)?;
        if !self.fields.is_empty() {
            let fields = Vec::from_iter(self.fields.iter().map(|field| field.word()));
            write!(f, " fields={}", fields.join(","))?;
        }
        write_argument(f, "readers=", self.readers)?;
        write_argument(f, "holder=", self.holder)?;
        write_argument(f, "with=", self.with)?;
        write_argument(f, "via=", self.via)?;
        write_argument(f, "slip=", self.slip)?;
        write_argument(f, "sheet=", self.sheet)?;
        write_argument(f, "fault=", self.fault)?;
        write_argument(f, "outage=", self.outage)?;
        write_argument(f, "for=", self.span)?;
        write_argument(f, "count=", self.count)?;
        self.flags.iter().try_for_each(|flag| write!(f, " {flag}"))
    }
}

fn write_argument(
    f: &mut fmt::Formatter<'_>,
    name: &str,
    value: Option<impl fmt::Display>,
) -> fmt::Result {
    match value {
        Some(value) => write!(f, " {name}{value}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_plan_is_read_back_unchanged() {
        for seed in 0..50 {
            let plan = generate::plan(seed, None, seed % 3 == 0);
            assert_eq!(plan.to_string().parse(), Ok(plan));
        }
    }

    #[test]
    fn a_damaged_plan_is_refused_with_its_line_or_is_still_a_plan() {
        let text = generate::plan(1, Some(10), false).to_string();
        for position in 0..text.len() {
            for damage in ["", "=", "/", ",", " ", "\n", "é"] {
                let mut damaged = text.clone();
                damaged.replace_range(position..=position, damage);
                match damaged.parse::<Plan>() {
                    Ok(plan) => assert_eq!(plan.to_string().parse(), Ok(plan)),
                    Err(error) => assert!(error.starts_with("line "), "{error}"),
                }
            }
        }
    }
}
