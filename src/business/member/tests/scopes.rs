//! Tests which operations of `records` a credential for one prefix may submit and see.

use consortium_api::Scopes;
use consortium_application::{Application, kv};
use consortium_membership::register::Act;
use consortium_records::{self as records, Condition, Records, Transaction};

#[test]
fn operations_that_reveal_a_key_need_the_right_to_read_it() {
    let scopes: Scopes = "read:a%2C,submit".parse().expect("scopes");
    let of_kv = |operation: kv::Operation<'_>| operation.to_bytes().expect("bytes");
    let of_records = |operation: records::Operation| operation.to_bytes().expect("bytes");
    let put = |key| of_kv(kv::Operation::Put { key, value: b"1" });
    let get = |key| of_kv(kv::Operation::Get { key });
    let (old, new) = (None, &b"1"[..]);
    let cas = |key| of_kv(kv::Operation::CompareAndSet { key, old, new });
    let transact = |condition: &'static str, change: &'static str| {
        let all = Transaction::default().only_if(condition, Condition::Absent);
        of_records(records::Operation::Transact(all.put(change, "1")))
    };
    let remove = of_records(records::Operation::RemoveSpace("a".into()));
    let claim = |prefix: &'static str| {
        of_records(records::Operation::ClaimSpace(
            prefix.into(),
            records::Rules::default(),
        ))
    };
    let clear = of_records(records::Operation::ClearSpace("a".into()));
    let account = of_records(records::Operation::RemoveAccount("bob".into()));
    let vote = Act::MoveApplication(get(b"b").into()).to_bytes();
    for (name, operation, may_submit, is_visible) in [
        ("put inside", put(b"a,1"), true, true),
        ("put outside", put(b"a"), true, false),
        ("get inside", get(b"a,1"), true, true),
        ("get outside", get(b"b"), false, false),
        ("cas outside", cas(b"b"), false, false),
        ("all inside", transact("a,1", "a,2"), true, true),
        ("change outside", transact("a,1", "b"), true, false),
        ("condition outside", transact("b", "a,1"), false, false),
        ("wider space", remove, false, false),
        ("claim inside", claim("a,1"), true, true),
        ("claim outside", claim("b"), false, false),
        ("clearing a wider space", clear, false, false),
        ("removing an account", account, true, false),
        ("vote on a get", vote, false, false),
        ("unknown", vec![0x7e, 1, 2], false, false),
    ] {
        let records = Records::new();
        let checked = scopes.check_submission(&records, &*records.reader(), [&operation[..]]);
        assert_eq!(checked.is_ok(), may_submit, "{name}");
        assert_eq!(scopes.sees(&records, &operation), is_visible, "{name}");
    }
}
