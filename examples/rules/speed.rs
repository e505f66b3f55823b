//! Measures the time that three typical rules take for a write, and the worst time for a step.
//!
//! ```text
//! cargo run --release -p consortium-rules --example speed
//! ```

use std::error::Error;
use std::hint::black_box;
use std::time::Instant;

use consortium_rules::{Example, RuleSet, Scratch};

const INVOICES: [&str; 3] = [
    "old != null || (new.status == 'due' && get('orders/' + new.order) != null)",
    "old == null || new.status == old.status
        || (old.status == 'due' && new.status == 'paid' && signed('bank'))",
    "old == null || new.cents == old.cents",
];
const DUE: &str = r#"{"order":"17","status":"due","cents":125000,"currency":"EUR","buyer":"bob"}"#;
const ORDER: &str = r#"{"buyer":"bob","seller":"alice","item":"bolts","count":500,"cents":125000}"#;

fn main() -> Result<(), Box<dyn Error>> {
    measure("a new invoice", &INVOICES, None, DUE)?;
    measure(
        "a payment",
        &INVOICES,
        Some(DUE),
        &DUE.replace("due", "paid"),
    )?;

    let fields = (0..10_000).map(|index| format!("\"{}\":0", index * 7919 % 10_007));
    let map = format!("{{{}}}", Vec::from_iter(fields).join(","));
    let text = format!(
        "{{\"list\":{:?},\"text\":\"{}\"}}",
        [0; 9999],
        "aé".repeat(20_000)
    );
    for (name, rule, new) in [
        ("nested loops", "new.all(a, new.all(b, a != ''))", &map),
        (
            "lookups in a large map",
            "new.all(a, new.all(b, b in new))",
            &map,
        ),
        (
            "reading a large map",
            "new.all(a, after(key) != null)",
            &map,
        ),
        (
            "searching text",
            "new.list.all(a, !new.text.contains('aéaéb'))",
            &text,
        ),
        (
            "counting characters",
            "new.list.all(a, size(new.text) > 0)",
            &text,
        ),
        (
            "converting numbers",
            "new.list.all(a, new.list.all(b, string(b) != ''))",
            &text,
        ),
    ] {
        measure(name, &[rule], None, new)?;
    }
    Ok(())
}

/// Prints the best of several rounds, because other processes can only slow a round down.
fn measure(
    name: &str,
    sources: &[&str],
    old: Option<&str>,
    new: &str,
) -> Result<(), Box<dyn Error>> {
    let mut rules = RuleSet::default();
    for (index, source) in sources.iter().enumerate() {
        rules.add(&index.to_string(), source)?;
    }
    let mut example = Example::default();
    example.key = "invoices/1".to_owned();
    (example.old, example.new) = (old.map(str::to_owned), Some(new.to_owned()));
    example.signers.push("bank".to_owned());
    example
        .state
        .insert("orders/17".to_owned(), ORDER.to_owned());
    let (budget, used) = (example.steps(), rules.try_example(&example).steps.used());
    let (scratch, repeats) = (&mut Scratch::default(), 1 + 20_000 / used);
    let rounds = (0..20).map(|_| {
        let start = Instant::now();
        for _ in 0..repeats {
            black_box(
                rules
                    .check(black_box(&mut example), &mut budget.clone(), scratch)
                    .is_ok(),
            );
        }
        start.elapsed().as_nanos() as u64 / repeats
    });
    let time_ns = rounds.min().unwrap_or_default();
    println!(
        "{name}: {time_ns} ns, {used} steps, {} ns for each step",
        time_ns / used
    );
    Ok(())
}
