//! Measures the time that three typical rules take for a write, and the worst time for a step.
//!
//! ```text
//! cargo run --release -p consortium-rules --example speed
//! ```

use std::error::Error;
use std::hint::black_box;
use std::time::Instant;

use consortium_rules::{Example, Revision, RuleSet, Scratch};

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
    measure_additions()?;
    measure_compiling()
}

/// Repeats each operation of the second revision on its worst known input until the steps run out.
fn measure_additions() -> Result<(), Box<dyn Error>> {
    let words = (0..3000).map(|index| format!("{:031}", index * 7919 % 10_007));
    let new = serde_json::json!({
        "list": vec![0; 999],
        "words": Vec::from_iter(words),
        "text": "aé".repeat(2000),
        "short": "a,é,".repeat(5),
        "span": "1.5s".repeat(500),
    });
    let long = "1234567890".repeat(500);
    let numbers = format!(
        "{{\"x\":0.{},\"y\":0.1,\"a\":0.{long}1,\"b\":0.{long}2,\"all\":[{}1e-9],",
        &long[..37],
        "0.1,1e9,".repeat(200)
    );
    let new = new.to_string().replacen('{', &numbers, 1);
    let wide = String::from_iter((0..900).filter_map(|it| char::from_u32(0x4e00 + 2 * it)));
    for body in [
        "new.x + new.x - new.y != 0",
        "-(-(-(-(-(-(0.5)))))) != 0",
        "0.5 * 3 * 3 * 3 * 3 * 3 * 3 * 3 != 0",
        "1e20 + 1 + 1 + 1 + 1 + 1 + 1 + 1 != 0",
        "0.5 < 9223372036854775807",
        "new.a < new.b",
        "int(new.x) == 0 && string(new.x) != ''",
        "new.all.sum() != 0",
        "after(key + string(a)) == null",
        "size(new.words.distinct()) > 0",
        "size([1, 2].distinct()) > 0",
        "size(new.list.map(c, c).filter(c, true)) > 0",
        "size(new.short.split(',')) + size(new.short.split('')) > 0",
        "size(new.text.split('aéaéb')) > 0",
        "new.text.substring(3999, 4000) != ''",
        "new.short.substring(19, 20) != ''",
        "string(timestamp('9999-12-31T23:59:59.999999999+01:00')) != ''",
        "timestamp(-1).getDate() > 0",
        "string(duration(new.span)) != ''",
        "string(duration('1ns')) != ''",
        "!new.text.matches('(.?){900}b')",
        "!new.text.matches('.{1000}.{1000}b')",
        &format!("!new.text.matches('[^{wide}]{{999}}b')"),
        "!''.matches('b')",
    ] {
        let rule = format!("new.list.all(a, new.list.all(b, {body}))");
        let name = String::from_iter(body.chars().take(60));
        measure(&name, &[&rule], None, &new)?;
    }
    Ok(())
}

/// The ledger charges 16 steps for each byte of a set that it compiles.
fn measure_compiling() -> Result<(), Box<dyn Error>> {
    let nested = format!("{}a{{990}}a{{990}}{}", "(".repeat(31), ")?".repeat(31));
    for pattern in ["a{0,1000}", "((a{1000}){2}){0}", &nested] {
        let one = format!("''.matches('({pattern}){{0}}')");
        let source = vec![&one[..]; 4000 / (one.len() + 2)].join("&&");
        let start = Instant::now();
        RuleSet::new(Revision::NEWEST).add("a", &source)?;
        let step_ns = start.elapsed().as_nanos() / (16 * source.len() as u128);
        println!("compiling {pattern}: {step_ns} ns for each step");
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
    let mut rules = RuleSet::new(Revision::NEWEST);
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
    let rounds = (0..5).map(|_| {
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
