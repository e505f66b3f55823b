//! What the second revision adds: its values, errors, costs and bounds.

use super::*;

fn example() -> Example {
    let new = r#"{"price": 12.50, "whole": 5.00e2, "text": "12", "far": 1e99999999999,
        "long": 0.12345678901234567890123456789012345678901, "lines": [{"c": 1}, {"c": "2"}]}"#;
    let mut example = write(None, Some(new), "bank/payments");
    example.signers.push("alice".to_owned());
    example.space = "invoices/".to_owned();
    example.state.insert("invoices/0".to_owned(), "7".into());
    let changes = ["invoices/0", "invoices/absent", "orders/17"];
    example.changes = changes.map(|key| (key.to_owned(), None)).into();
    example
}

fn assert_values(cases: &str) {
    for (source, expected) in table(cases) {
        let value = evaluate_in(Revision::Second, source, &example());
        assert_eq!(value, expected, "{source}");
    }
}

#[test]
fn numbers_are_exact_decimals() {
    assert_values(
        r#"
        [0.1 + 0.2, 0.3 - .1, 1.5 * -1.5] => [0.3, 0.2, -2.25]
        [-new.price, 0.5 + 0.5, -0.0] => [-12.5, 1, 0]
        [new.whole, new.whole / 3, [7, 8][1.0], 5e2 in {500: 1}] => [500, 166, 8, true]
        [new.price > 0, new.price == 125e-1, new.price == 12] => [true, true, false]
        [-0.5 < -0.25, 0.05 < 0.5, 1e30 > 9, 10.5 > 9.75] => [true, true, true, true]
        [new == new, new.long < 0.2, 1e999999999 > 1e-999999999] => [true, true, true]
        [int(-1.9), string(0.050), string(1e20)] => [-1, "0.05", "100000000000000000000"]
        [decimal(1.25e1, 2), [].sum(), [1, 0.25, 0.75].sum()] => [1250, 0, 2]
        [9223372036854775807, 1].sum() => 9223372036854775808
        9223372036854775807 + 1 => error: a result does not fit into a 64-bit integer
        int(1e19) => error: a result does not fit into a 64-bit integer
        1e999999999 + 1 => error: a calculation needs more than 38 digits
        1e37 + 0.1 => error: a calculation needs more than 38 digits
        1e-20 * 1e-20 => error: a calculation needs more than 38 digits
        new.long + 1 => error: a calculation needs more than 38 digits
        new.far > 1 => error: a calculation needs more than 38 digits
        decimal(new.price, 0) => error: new.price cannot be converted to an integer exactly
        "#,
    );
}

#[test]
fn times_follow_the_calendar() {
    assert_values(
        r#"
        int(timestamp('2023-11-14T23:13:20.9+01:00')) => 1700000000
        int(timestamp('1970-01-02')) => 86400
        string(timestamp('2024-03-01') - duration('1ns')) => "2024-02-29T23:59:59.999999999Z"
        string(timestamp('2100-03-01') - timestamp('2100-02-28')) => "86400s"
        string(duration('-1h30m') + duration('0.5ms') - duration('0')) => "-5399.9995s"
        [timestamp(now)].map(t, [t.getFullYear(), t.getMonth(), t.getDate()]) => [[2023, 10, 14]]
        [timestamp(now).getDayOfWeek(), timestamp(-1).getHours()] => [2, 23]
        duration('1.5d').getHours() => 36
        [timestamp(0) < timestamp(1), duration('60s') == duration('1m')] => [true, true]
        timestamp(0) == 0 => false
        timestamp('9999-12-31') + duration('1d') => error: a timestamp or duration is out of range
        timestamp('2400-01-01') - timestamp(0) => error: a timestamp or duration is out of range
        timestamp(new.text) => error: new.text is not a valid date or timestamp
        duration(new.text + '') => error: a string is not a valid duration
        "#,
    );
}

#[test]
fn lists_and_strings_have_the_meanings_of_cel() {
    assert_values(
        r#"
        [[1, 2].map(x, x * 2), [1, 2].map(x, x > 1, -x)] => [[2, 4], [-2]]
        {'b': 1, 'a': 2}.filter(k, true) => ["a", "b"]
        [[1, 2].exists_one(x, x > 0), [1, 2].exists_one(x, x > 1)] => [false, true]
        [].exists_one(x, true) => false
        [1, 0].exists_one(x, 1 / x == 1) => error: a number is divided by zero
        [1, [1, 0].map(x, 1 / x) == [] || true] => [1, true]
        ['b', 2, 'a', 'b', 2.0, true].distinct() => ["b", 2, "a", true]
        ['/a//b'.split('/'), ''.split('/')] => [["", "a", "", "b"], [""]]
        [''.split(''), 'aé'.split('')] => [[], ["a", "\u00e9"]]
        ['éab'.substring(1), 'éab'.substring(0, 1), 'ab'.substring(2, 2)] => ["ab", "\u00e9", ""]
        'ab'.substring(2, 1) => error: an index is outside its string
        'ab'.substring(3) => error: an index is outside its string
        signers => ["alice", "bank/payments"]
        changes.map(c, c.key) => ["invoices/0", "invoices/1"]
        changes.map(c, [c.old, c.new == null]) => [[7, true], [null, false]]
        "#,
    );
}

#[test]
fn a_type_error_names_its_operands_but_not_their_contents() {
    assert_values(
        r#"
        new.text > 0 => error: '>' cannot be applied to a string (new.text) and an integer
        new.price / 2 => error: '/' cannot be applied to a decimal number (new.price) and an integer
        now < timestamp(0) => error: '<' cannot be applied to an integer (now) and a timestamp
        old.status => error: selecting a field cannot be applied to null (old)
        new.lines.map(l, l.c).sum() => error: sum() cannot be applied to a string (l.c)
        new['whole'].matches('a') => error: matches() cannot be applied to an integer (new[...])
        get('invoices/0').all(x, x) => error: all() cannot be applied to an integer (get(...))
        new.price in new => error: a map's index cannot be applied to a decimal number (new.price)
        new.text || -key => error: '||' cannot be applied to a string (new.text)
        [new.long].distinct() => error: distinct() cannot be applied to a decimal number
        "#,
    );
}

#[test]
fn patterns_match_as_in_re2() {
    for (pattern, matching, other) in [
        (
            r"^PO-\d{2,3}$",
            "PO-12 PO-123",
            "PO-1 PO-1234 xPO-12 PO-12\n PO-١٢",
        ),
        ("a|bc|^$", "xa bcd ", "b c"),
        (r"^[^a-c\s][\w.-]+?é?$", "d_.- zzé", "a1 d \t1 déé"),
        ("^(?:a*)*(b|){2,}.$", "x aabbb😀", "aab\n ba1"),
        (r"^\D\W\S\.{0}\[$", "a-b[", "1-b[ a_b[ a-\n["),
    ] {
        let rules = second(&format!("key.matches(r'{pattern}')"));
        for (texts, expected) in [(matching, "accepted"), (other, "rule \"a\" is not met")] {
            for text in texts.split(' ') {
                let key = text.to_owned();
                let result = check(&rules, &Example { key, ..example() });
                assert_eq!(result, expected, "{pattern} on {text:?}");
            }
        }
    }
}

#[test]
fn mistakes_are_found_when_a_rule_is_compiled() {
    let cases = r#"
        now / 2.0 => only integers can be divided
        -1.5 % now => only integers can be divided
        1.5e => not a valid number
        timestamp('2023-02-29') => write a time
        timestamp('2023-01-01T00:00:60Z') => write a time
        timestamp('2023-01-01T00:00:00') => write a time
        duration('30') => write a duration
        duration('0.5ns') => write a duration
        duration('106752d') => write a duration
        timestamp(0).getHours('UTC') => takes no argument
        key.matches(key) => must be a literal
        key.matches('(?i)a') => no flags
        key.matches(r'\pL') => an escape
        key.matches('[[:alpha:]]') => bracket inside brackets
        key.matches('[b-a]') => invalid range
        key.matches('a**') => nothing to repeat
        key.matches('a{3,2}') => write a count
        key.matches('(a{1000}){3}') => too large
        key.matches('(a') => ends too early
        key.matches('a)') => has not opened
        onForget(true) || true => the whole rule
        !onForget(true) => the whole rule
        onForget(old == null) => unknown name 'old'
        onForget(after(key) == null) => use get
        written == null => unknown name 'written'
        new.all(k, v, v > 0) => only one variable
        new.map(k, v, v) => only one variable
        key.split('/', 2) => too many arguments
        key.substring(0, 1, 2) => too many arguments
        "#;
    for (source, expected) in table(cases) {
        let error = Expression::compile(source, Revision::Second).unwrap_err();
        assert!(error.message.contains(expected), "{source}: {error}");
    }
}

#[test]
fn the_first_revision_has_none_of_the_additions() {
    let all = "0.5 signers changes onForget(true) timestamp(0) duration('1s') [].sum() \
               [].distinct() [].map(x,x) [].filter(x,x) [].exists_one(x,x) key.split('') \
               key.substring(0) key.matches('') now.getDate()";
    for source in all.split(' ') {
        let stored = second(source).to_bytes();
        assert_eq!(
            RuleSet::from_bytes(&stored, Revision::First),
            None,
            "{source}"
        );
        assert_eq!(RuleSet::from_any_bytes(&stored), Some(second(source)));
    }
}

#[test]
fn each_operation_takes_the_documented_steps() {
    // Each sum begins with the number of nodes that are evaluated.
    for (source, expected) in [
        ("0.5 < 1", 3 + 2 + 2),
        ("0.5 + 0.25", 3 + 2 + 2 + 8),
        ("[1, 2].sum()", 4 + 2),
        ("[1, 2, 3].distinct()", 5 + 4 + 3 * 2),
        ("[1, 2].map(x, x)", 6),
        ("'a,b'.split(',')", 3 + 4 + 2),
        ("'abcdefgh'.substring(1)", 3 + 1),
        ("timestamp('2027-01-31')", 2 + 8),
        ("duration('30d')", 2 + 4 + 3),
        ("'ab'.matches('b')", 2 + (4 + 2) + 4 + 3),
        ("[get('a'), get('a')]", 5 + 104 + 4),
        ("signers", 1 + 2 * 4),
    ] {
        let used = second(source).try_example(&example()).steps.used();
        assert_eq!(used, expected, "{source}");
    }
}

#[test]
fn a_pattern_that_backtracks_elsewhere_takes_linear_steps() {
    let rules = second("new.matches('^(a+)+$')");
    let [short, long] = [1000, 10_000].map(|length| {
        let new = format!("\"{}b\"", "a".repeat(length));
        let trial = rules.try_example(&write(None, Some(&new), "a"));
        assert_eq!(trial.results, [Err(Reason::False)]);
        trial.steps.used()
    });
    assert!(long < 11 * short, "{short} and {long} steps");
}

#[test]
fn memory_and_recursion_are_bounded() {
    let new = format!("{:?}", vec![0; 65_000]);
    for source in [
        "new.map(a, new.map(b, b)) == []",
        "new.all(a, new.all(b, string(1e37).split('') != []))",
    ] {
        let (rules, mut example) = (second(source), write(None, Some(&new), "a"));
        let memory = allocation_counter::measure(|| {
            let (steps, scratch) = (&mut Steps::for_operation(1 << 20), &mut Scratch::default());
            let rejection = rules.check(&mut example, steps, scratch).unwrap_err();
            assert_eq!(rejection.reason, Reason::OutOfMemory);
        });
        assert!(memory.bytes_max < 24 << 20, "{source}: {memory:?}");
    }

    // Each `map` nests the value further, but the length of a rule bounds the depth.
    let deeper = format!(".map(x,{}x{})", "[".repeat(29), "]".repeat(29));
    let rules = second(&format!("[0]{}.all(x, x == x)", deeper.repeat(32)));
    let thread = std::thread::Builder::new().stack_size(512 << 10);
    let checked = thread.spawn(move || check(&rules, &example())).unwrap();
    assert_eq!(checked.join().unwrap(), "accepted");
}

#[test]
fn a_rule_applies_either_to_writes_or_to_erasure() {
    let erasure = Example {
        forgetting: Some(60),
        ..example()
    };
    for (source, of_write, of_erasure) in [
        ("false", false, true),
        ("onForget(false)", true, false),
        ("onForget(written == timestamp(60))", true, true),
    ] {
        let passes = |example| check(&second(source), example) == "accepted";
        assert_eq!([&example(), &erasure].map(passes), [of_write, of_erasure]);
    }
}

#[test]
fn the_analyses_follow_values_through_the_additions() {
    for (source, has_old_value, prefixes) in [
        ("changes.all(c, {}[c.old])", true, ""),
        ("changes.map(c, c.old).sum() > get('a').n", false, ""),
        ("{}[[1].map(x, get('a'))[0]]", false, "a"),
        (
            "[get('a')].map(x, true, x).filter(y, {}[y.split('')[0]])",
            false,
            "a",
        ),
        ("{}[string(timestamp(get('a'))).substring(1)]", false, "a"),
        ("get(('a/' + key).substring(2)).matches('b')", false, "*"),
    ] {
        let revealed = second(source).revealed(b"in/");
        let shown = revealed.prefixes.iter();
        let shown = shown.map(|it| str::from_utf8(if it.is_empty() { b"*" } else { it }).unwrap());
        let found = (revealed.has_old_value, String::from_iter(shown));
        assert_eq!(found, (has_old_value, prefixes.to_owned()), "{source}");
    }
    let rules = second("'a' in signers && ['b'].filter(n, signed(n)) != [] && 'c' in new");
    assert_eq!(rules.signers().next().unwrap().1, ["a", "b"]);
    for (source, expected) in [
        ("changes.all(c, c.new != null)", (false, false)),
        ("changes.all(c, c.new.n != null)", (true, false)),
        ("changes.all(c, c.key != '')", (false, true)),
    ] {
        let rule = &second(source).rules()[0].clone();
        assert_eq!((rule.uses_contents(), rule.uses_key_name()), expected);
    }
}

#[test]
fn dividing_a_stored_number_is_noticed() {
    for (source, expected) in [
        ("new.vat == new.net * 19 / 100", true),
        ("new.all(l, l.cents / 2 > 0)", true),
        ("8 / new.n > 2", true),
        (
            "int(new.n) / 2 + size(new) / 2 + now / 60 > 8 / int(new.n)",
            false,
        ),
    ] {
        assert_eq!(
            second(source).rules()[0].divides_amount(),
            expected,
            "{source}"
        );
    }
}
