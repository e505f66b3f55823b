//! The commands `rules try` and `rules test`, which evaluate a rule file without a ledger.
//!
//! They use the same evaluator and the same budget as the members. See `docs/use/rules.md`.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use consortium_blocks::time;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::lists;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say, table};
use consortium_rules::{Case, Example, Reason, RuleSet, Scratch};
use serde_json::{Value, json};

use crate::shared::rules::{file, warnings};

/// The height of an example write, unless the user gives one.
const HEIGHT: i64 = 1;

#[derive(Debug, Subcommand)]
pub(crate) enum RulesCommand {
    /// Show what each rule in a file says about one example write.
    #[command(after_help = TRY_HELP)]
    Try(TryArgs),
    /// Check a rule file against a file of example writes with their expected outcomes.
    #[command(after_help = "Example:  consortium rules test invoices.toml invoices.cases.toml")]
    Test {
        /// The rule file.
        file: PathBuf,
        /// The file of cases, which docs/reference/rules.md describes.
        cases: PathBuf,
    },
}

const TRY_HELP: &str = "\
VALUE is JSON, or the name of a file that contains it.

Example:
  consortium rules try invoices.toml --old due.json --new paid.json --signed bank";

#[derive(Debug, Args)]
pub(crate) struct TryArgs {
    /// The rule file.
    file: PathBuf,
    /// The key that is written.
    #[arg(id = "entry", value_name = "KEY", default_value = "example")]
    key: String,
    /// The key's value before the write [default: the key is new].
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    old: Option<String>,
    /// The key's value after the write [default: the key is deleted].
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    new: Option<String>,
    /// Who signed the write, separated by commas, such as alice,bank/payments.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    signed: Vec<String>,
    /// Another key's value, for get() and after(). It can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    state: Vec<(String, String)>,
    /// The block's time [default: now].
    #[arg(long, value_name = "TIME", value_parser = seconds_since_1970)]
    now: Option<i64>,
    /// The block's height.
    #[arg(long, value_name = "N", default_value_t = HEIGHT)]
    height: i64,
    /// Hide the old and new values from the rules, as a confidential or forgettable space does.
    #[arg(long)]
    hidden: bool,
    /// Try erasing the key instead, which was last written at this time.
    #[arg(long, value_name = "TIME", value_parser = seconds_since_1970)]
    #[arg(conflicts_with_all = ["old", "new"])]
    forget_written: Option<i64>,
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("write it as KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn seconds_since_1970(text: &str) -> Result<i64, &'static str> {
    let wrong = "give a time such as 2027-01-31T12:00:00Z, or @ and the seconds since 1970";
    Ok((time::read(text).ok_or(wrong)? / 1_000_000) as i64)
}

pub(crate) fn run(common: &Common, command: &RulesCommand) -> Result<(), Failure> {
    match command {
        RulesCommand::Try(args) => try_write(common, args),
        RulesCommand::Test { file, cases } => test(common, file, cases),
    }
}

fn try_write(common: &Common, args: &TryArgs) -> Result<(), Failure> {
    let rules = file::some_rules(&args.file)?;
    warnings::offline(&rules, args.hidden);

    let mut example = example(args)?;
    if example.old.is_none() && example.new.is_none() && example.forgetting.is_none() {
        return Err(Failure::usage(
            ErrorName::MissingArgument,
            format!("{} is valid, but no write was given", args.file.display()),
            "give --new for a new key, --old and --new for a change, or --old for a deletion",
        ));
    }

    let trial = rules.try_example(&example);
    let steps = &mut example.steps();
    let scratch = &mut Scratch::default();
    let verdict = rules.check(&mut example, steps, scratch);

    let mut rows = Vec::new();
    let mut results = Vec::new();
    let all = rules.rules().iter().zip(&trial.results);
    for (rule, result) in
        all.filter(|(rule, _)| rule.is_for_forget() == example.forgetting.is_some())
    {
        let (word, reason) = match result {
            Ok(()) => ("met", None),
            Err(Reason::False) => ("not met", None),
            Err(reason) => ("failed", Some(reason.to_string())),
        };
        let shown = reason.as_ref().map(|reason| format!("{word}: {reason}"));
        rows.push(vec![rule.message().into(), shown.unwrap_or(word.into())]);
        let word = word.replace(' ', "_");
        results.push(json!({"message": rule.message(), "result": word, "reason": reason}));
    }

    let used = trial.steps.used();
    let limit = trial.steps.limit();
    let document = json!({
        "accepted": verdict.is_ok(),
        "rules": results,
        "steps": used,
        "steps_max": limit,
    });
    Output::new(common).document(&document, |_| {
        let rows = table(&["rule", "result"], &rows);
        format!("{rows}\nthe rules took {used} of {limit} steps")
    })?;

    verdict.map_err(|why| {
        Failure::refused(
            ErrorName::TrialFailed,
            format!("the write would be rejected: {why}"),
            "",
        )
    })
}

/// Returns the time of an example write, unless the user gives one.
fn clock() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs() as i64)
}

fn example(args: &TryArgs) -> Result<Example, Failure> {
    let mut example = Example::default();
    example.key.clone_from(&args.key);
    example.old = args.old.as_deref().map(file::value).transpose()?;
    example.new = args.new.as_deref().map(file::value).transpose()?;
    example.is_hidden = args.hidden;
    example.signers.clone_from(&args.signed);
    example.now = args.now.unwrap_or_else(clock);
    example.height = args.height;
    example.forgetting = args.forget_written;

    for (key, value) in &args.state {
        example.state.insert(key.clone(), file::value(value)?);
    }
    Ok(example)
}

fn test(common: &Common, rule_file: &Path, case_file: &Path) -> Result<(), Failure> {
    let rules = file::some_rules(rule_file)?;
    let cases = file::cases(case_file, clock(), HEIGHT)?;
    warnings::offline(&rules, false);

    let failures: Vec<_> = cases.iter().map(|case| case.run(&rules).err()).collect();
    let failed = failures.iter().flatten().count();
    let passed = cases.len() - failed;

    let mut rows = Vec::new();
    let mut results = Vec::<Value>::new();
    for (case, failure) in cases.iter().zip(&failures) {
        let shown = failure.as_ref().map(|why| format!("FAILED: {why}"));
        rows.push(vec![case.name.clone(), shown.unwrap_or("ok".into())]);
        results.push(json!({"name": case.name, "ok": failure.is_none(), "reason": failure}));
    }

    let document = json!({"passed": passed, "failed": failed, "cases": results});
    Output::new(common).document(&document, |_| {
        let rows = table(&["case", "result"], &rows);
        format!("{rows}\n{passed} passed, {failed} failed")
    })?;

    note_untested(&rules, &cases);
    if failed == 0 {
        return Ok(());
    }
    Err(Failure::refused(
        ErrorName::RuleTestsFailed,
        format!("{failed} of the cases in {} failed", case_file.display()),
        "see what each rule says about a write with `consortium rules try FILE --new VALUE`",
    ))
}

/// Points out the rules that could be deleted without making a case fail.
fn note_untested(rules: &RuleSet, cases: &[Case]) {
    for message in rules.rules().iter().map(|rule| rule.message()) {
        if cases
            .iter()
            .all(|case| case.rejected.as_deref() != Some(message))
        {
            say(format!(
                "note: no case expects a rejection by \"{message}\""
            ));
        }
    }
}
