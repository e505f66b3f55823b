//! What expressions compile, what they evaluate to, and what they cost.

use super::*;

fn example() -> Example {
    let new = r#"{"n": 3, "price": 12.50, "big": 9223372036854775808, "lines": [{"c": 1}, {}]}"#;
    let mut example = write(None, Some(new), "bank/payments");
    example.changes.insert("orders/17".to_owned(), None);
    example.state.insert("note".to_owned(), "text".to_owned());
    example
}

#[test]
fn expressions_have_their_specified_values() {
    let cases = r#"
        1 + 2 * 3 - 4 / 2 % 3 => 5
        [-7 / 2, -7 % 2, 1 - -1, 0x1e] => [-3, -1, 2, 30]
        -9223372036854775808 => -9223372036854775808
        true || false && false => true
        false ? 1 : true ? 2 : 3 => 2
        1 < 2 == !false // a comment => true
        ['b' > 'a', 'a' >= 'ab', false < true, 2 <= 2] => [true, false, true, true]
        'a\x41\101\u00e9\n' + r'\n' + '''it's''' => "aAA\u00e9\u000a\\nit's"
        [size('né'), [1, 2,].size(), size({1: 2})] => [2, 2, 1]
        {'b': 1, 2: 2, 'a': 3, true: 4} => {true: 4, 2: 2, "a": 3, "b": 1}
        [{'a': [1]} == {'a': [1]}, 1 == '1', [1] == [1, 2], null != 0] => [true, false, false, true]
        [2 in [1] + [2], 'n' in new, 'x' in new, dyn(1) in {}] => [true, true, false, false]
        ['abc'.startsWith('ab'), 'abc'.endsWith('b'), 'abc'.contains('bc')] => [true, false, true]
        [int('-12'), int('+7'), string(12), string(true)] => [-12, 7, "12", "true"]
        [decimal('12.5', 2), decimal('-0.010', 2), decimal(3, 2)] => [1250, -1, 300]
        [decimal(new.price, 2), new.price != null, new.price == 'x'] => [1250, true, false]
        [key, old, now, height] => ["invoices/1", null, 1700000000, 7]
        [has(new.n), has(new.if), new['lines'][0].c] => [true, false, 1]
        [signed('bank'), signed('bank/payments'), signed('bank/p')] => [true, true, false]
        [signed('ban'), signed(''), signed('everybody')] => [false, false, false]
        [get('orders/17').cents, after('orders/17'), get('')] => [500, null, null]
        [get(key), after(key).n] => [null, 3]
        [[].all(x, false), [].exists(x, true), new.exists(k, k == 'big')] => [true, false, true]
        [1, 2].all(x, [2, 3].exists(y, y == x + 1) && [0].all(x, x == 0)) => true
        [1 / 0 == 1 || true, 'a' && false, new.lines.exists(l, !has(l.c))] => [true, false, true]
        [0, 1].exists(x, 1 / x == 1) => true
        [1, [2, 1 / 0] == [] || true, 3] => [1, true, 3]
        new.x || 1 / 0 == 1 => error: the field "x" is missing
        new.lines.all(l, l.c == 1) => error: the field "c" is missing
        new['\x1b[2J'] => error: the field "\u001b[2J" is missing
        old.status => error: selecting a field cannot be applied to null
        new.n < 'a' => error: '<' cannot be applied to a string
        1 ? 2 : 3 => error: '?' cannot be applied to an integer
        null in new => error: a map's index cannot be applied to null
        new.price > 1 => error: a number is not a 64-bit integer
        new.big != 1 => error: a number is not a 64-bit integer
        9223372036854775807 + 1 => error: a result does not fit into a 64-bit integer
        -9223372036854775808 % -1 => error: a result does not fit into a 64-bit integer
        decimal('10', 18) => error: a result does not fit into a 64-bit integer
        1 % 0 => error: a number is divided by zero
        [1][-1] => error: an index is outside its list
        {1: 1, 1: 2} => error: a map has the same key twice
        decimal('1.005', 2) => error: a value cannot be converted to an integer exactly
        decimal('1e2', 2) => error: a value cannot be converted to an integer exactly
        decimal('1', 19) => error: a value cannot be converted to an integer exactly
        int(' 1') => error: a value cannot be converted to an integer exactly
        get('note') => error: the value of another key is not valid JSON (at byte 0)
    "#;
    for (source, expected) in table(cases) {
        assert_eq!(evaluate(source, &example()), expected, "{source}");
    }
}

#[test]
fn what_is_outside_the_language_does_not_compile() {
    let cases = r#"
        new.cents > 1.5 => Unsupported 13
        1u => Unsupported 1
        007 => Unsupported 1
        b'a' => Unsupported 1
        !!true => Unsupported 2
        new.`a-b` => Unsupported 5
        9223372036854775808 => Limit 1
        'é' == due => UnknownName 8
        key.matches('a') => UnknownName 5
        timestamp(now) => UnknownName 1
        [1].all(x, true) && x => UnknownName 21
        new.status = 'due' => Syntax 12
        true and false => Syntax 6
        (true => Syntax 6
        'open => Syntax 1
        '\ud800' => Syntax 2
        has(new) => Syntax 1
        size(1, 2) => Unsupported 7
        [1].all(if, true) => Syntax 9
    "#;
    for (source, expected) in table(cases).chain([("'\u{202e}'", "Unsupported 2")]) {
        let error = Expression::compile(source, Revision::First).unwrap_err();
        assert_eq!(
            format!("{:?} {}", error.kind, error.column),
            expected,
            "{source}"
        );
    }
}

#[test]
fn nesting_is_bounded() {
    for (open, close, most) in [
        ("(", ")", 31),
        ("[", "]", 31),
        ("", "+1", 63),
        ("", ".a", 63),
    ] {
        let compile = |n| {
            Expression::compile(
                &[open.repeat(n), close.repeat(n)].join("1"),
                Revision::First,
            )
        };
        assert!(compile(most).is_ok(), "{open}{close}");
        for too_many in [most + 1, 2000] {
            assert_eq!(compile(too_many).unwrap_err().kind, SourceErrorKind::Limit);
        }
    }
    assert_eq!(evaluate(&["true"; 500].join("&&"), &example()), "true");
}

#[test]
fn json_is_read_strictly() {
    let deep = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let cases = r#"
        {"b": [-0, 1e2, null], "a": "\ud83d\ude00\/"} => {"a": "\U0001f600/", "b": [0, 1e2, null]}
        -9223372036854775808 => -9223372036854775808
        {"a": 1, "\u0061": 2} => has the same field twice (at byte 21)
        null => is null, which is reserved for a key without a value (at byte 4)
        "\ud83d" => is not valid JSON (at byte 7)
        [1,] => is not valid JSON (at byte 3)
        {"a": 1,} => is not valid JSON (at byte 8)
        01 => is not valid JSON (at byte 1)
        1. => is not valid JSON (at byte 2)
        {} {} => is not valid JSON (at byte 3)
        NaN => is not valid JSON (at byte 0)
    "#;
    let (deepest, too_deep) = (deep(32), deep(33));
    let more = [
        (&*deepest, &*deepest),
        (
            &*too_deep,
            "is nested more than 32 levels deep (at byte 32)",
        ),
        ("\u{feff}1", "is not valid JSON (at byte 0)"),
        ("\"\n\"", "is not valid JSON (at byte 1)"),
        ("", "is not valid JSON (at byte 0)"),
    ];
    for (json, expected) in table(cases).chain(more) {
        let actual = evaluate("new", &write(None, Some(json), "alice"));
        assert_eq!(
            actual.trim_start_matches("error: the new value "),
            expected,
            "{json}"
        );
    }
}

#[test]
fn each_construct_has_its_specified_cost() {
    let cases = "
        1 => 1
        true || 1 / 0 == 1 => 2
        [1, 2] == [1, 2] => 9
        {1: 2} => 5
        [1, 2, 3].all(x, true) => 8
        2 in [1] + [2] => 11
        key => 1
        new => 26
        new == null || new == null => 32
        get('orders/17') => 107
        int('123') => 9
        decimal('1.5', 2) => 10
        'abcdefgh'.contains('a') => 4
        '0123456789abcdef' + '0123456789abcdef' => 4
    ";
    for (source, expected) in table(cases) {
        let steps = &mut Steps::for_operation(0);
        Expression::compile(source, Revision::First)
            .unwrap()
            .evaluate(&mut example(), steps)
            .unwrap();
        assert_eq!(steps.used().to_string(), expected, "{source}");
    }
}

#[test]
fn running_out_of_steps_or_memory_is_never_ignored() {
    let list = write(None, Some(&format!("{:?}", [0; 100])), "alice");
    assert_eq!(
        evaluate("new.all(a, new.all(b, new.all(c, true))) || true", &list),
        "error: the operation has used up its steps"
    );
    let text = write(None, Some(&format!("\"{}\"", "a".repeat(100_000))), "alice");
    let copies = ["new"; 14].join(" + ");
    assert_eq!(
        evaluate(&format!("{copies} == '' || true"), &text),
        "error: the values need too much memory"
    );
}
