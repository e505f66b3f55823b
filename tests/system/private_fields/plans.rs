//! What `rulebook plan` and its relatives say about private fields.

use super::shell::{RULEBOOK, Shell, assert_contains, assert_lacks};

const MARK: &str = "#private-fields";
const UNTYPED: &str = "edition = 2\n[spaces.invoices]\nowner = 'alice'\n";

#[test]
fn a_plan_says_who_reads_and_who_enforces() {
    let shell = Shell::start();
    the_first_plan_names_readers_enforcers_and_missing_keys(&shell);
    shell.adopt(RULEBOOK);
    let untyped = plan(&shell, UNTYPED, 1);
    assert_contains(&untyped, &["It must keep a private field"]);
    shell.put(1, r#""total":1200"#);

    a_change_says_what_it_reveals(&shell);
    a_change_of_a_private_rule_is_a_change(&shell);
    the_proof_of_the_rulebook_claims_no_private_rule(&shell);
    an_export_keeps_the_private_fields(&shell);
    a_removed_field_cannot_come_back_as_a_public_one(&shell);
}

fn plan(shell: &Shell, text: &str, exit: i32) -> String {
    shell.write("planned", text);
    let printed = shell.run("rulebook plan planned", exit);
    assert_lacks(&printed, &[MARK]);
    printed
}

fn the_first_plan_names_readers_enforcers_and_missing_keys(shell: &Shell) {
    let expected = [
        "only the company in the field buyer and the company in the field seller can read total \
         and terms.",
        "Each of these readers can have contact erased.",
        "The ledger does not enforce what is declared for total and terms.",
        "\"a new invoice is due\", which the ledger enforces:",
        "\"the total never rises\", which only the readers' clients check, and not the ledger:",
        "No second signature stands behind the rules for total and terms.",
        "No reading key has been announced by alice, bob or carol.",
        "a record without being its party",
    ];
    assert_contains(&plan(shell, RULEBOOK, 0), &expected);

    let signed = format!("{RULEBOOK}both = 'signed(new.seller) && signed(new.buyer)'\n");
    assert_lacks(&plan(shell, &signed, 0), &["behind the rules for total"]);

    let only_reads = RULEBOOK.replace(r#""bob", "carol"]"#, r#""bob"]"#);
    let only_reads = only_reads.replace(r#"["seller"]"#, r#"["seller", "bob", "alice"]"#);
    let only_reads = only_reads.replace(r#"writers = ["alice", "#, "writers = [");
    let advice = r#"signed(new.seller) && signed("bob")"#;
    assert_contains(&plan(shell, &only_reads, 0), &[advice]);

    let movable = RULEBOOK.replace(r#"{ type = "member", fixed = true }"#, r#""member""#);
    assert_contains(&plan(shell, &movable, 0), &["only about 64 records"]);

    let unwritable = "edition = 2\n[spaces.notes]\nowner = 'alice'\nwriters = []\n";
    assert_contains(&plan(shell, unwritable, 1), &["at least one writer"]);

    let auditor = RULEBOOK.replace(r#"["seller"]"#, r#"["seller", "audit"]"#);
    let auditor = format!("members = ['audit']\n{auditor}");
    assert_contains(&plan(shell, &auditor, 1), &["is called audit"]);
}

fn a_change_says_what_it_reveals(shell: &Shell) {
    let printed = plan(shell, RULEBOOK, 0);
    assert_contains(&printed, &["No change"]);
    assert_lacks(&printed, &["reading key"]);

    let hidden = RULEBOOK.replace(r#""paid"] }"#, r#""paid"], readers = ["buyer"] }"#);
    let expected = [
        "cannot be made private for the past",
        "The ledger no longer enforces the rule \"a new invoice is due\"",
        "The record invoices/1 does not fit",
    ];
    assert_contains(&plan(shell, &hidden, 0), &expected);

    let wider = RULEBOOK.replace(r#"["seller"]"#, r#"["seller", "carol"]"#);
    let printed = plan(shell, &wider, 0);
    assert_contains(
        &printed,
        &[
            "The readers of contact gain carol. A later write",
            "contact stays hidden from carol in existing records",
            "An import skips unchanged rows",
            "becomes a reader of contact",
        ],
    );
    assert_lacks(&printed, &["does not fit", "no reader in common"]);

    let split = RULEBOOK.replace(r#"["seller"]"#, r#"["carol"]"#);
    let expected = ["needs an agreement of its parties"];
    assert_contains(&plan(shell, &split, 0), &expected);

    let printed = plan(shell, &RULEBOOK.replace("contact =", "phone ="), 0);
    assert_contains(&printed, &["Do not write phone", "keep their contact"]);
    assert_lacks(&printed, &["was public"]);

    let public = RULEBOOK.replace(r#", readers = ["seller"], erasable = true"#, "");
    let expected = ["The private field contact cannot become public"];
    assert_contains(&plan(shell, &public, 1), &expected);
    shell.says("rulebook propose planned --as alice", 1, &expected);

    // A desk's callers would follow the name to the new prefix.
    let moved = public.replace("owner =", "prefix = 'bills/'\nowner =");
    assert_contains(&plan(shell, &moved, 1), &expected);

    assert_contains(
        &plan(shell, UNTYPED, 1),
        &[
            "field total cannot become public",
            "It must keep a private field",
        ],
    );
    let other = "edition = 2\n[spaces.other]\nowner = 'alice'\n";
    assert_contains(&plan(shell, other, 0), &["It is retired"]);
}

fn a_change_of_a_private_rule_is_a_change(shell: &Shell) {
    let printed = plan(shell, &RULEBOOK.replace("5000", "9000"), 0);
    let expected = ["Change the space invoices", "It changes the rule", "9000"];
    assert_contains(&printed, &expected);
    let unchanged = [
        "can read",
        "does not enforce",
        "second signature",
        "its party",
    ];
    assert_lacks(&printed, &["No change"]);
    assert_lacks(&printed, &unchanged);

    shell.run("rulebook propose planned --as alice", 0);
    shell.says("member pending bob", 0, &expected);
    shell.run("rulebook reject planned --as alice", 0);
}

fn the_proof_of_the_rulebook_claims_no_private_rule(shell: &Shell) {
    let expected = ["were not checked by the ledger"];
    shell.says("rulebook prove invoices/1 --proof rules", 0, &expected);
    let printed = shell.says("verify --proof rules", 0, &expected);
    assert_lacks(&printed, &["It met the rules", MARK]);
    assert_lacks(&shell.run("verify --proof rules -o json", 0), &[MARK]);
}

fn an_export_keeps_the_private_fields(shell: &Shell) {
    let exported = shell.feed("rulebook export", "", 0);
    assert_eq!(exported, (RULEBOOK.to_owned(), String::new()));
    assert_lacks(&shell.run("rulebook show", 0), &[MARK]);
}

fn a_removed_field_cannot_come_back_as_a_public_one(shell: &Shell) {
    let spaces = "[spaces.notes]\nowner = 'alice'\nfields.text = 'text'\n\
                  [spaces.deals]\nowner = 'alice'\nfields.text = 'text'\nreaders = []\n";
    let removed = RULEBOOK.replace("contact =", "phone =") + spaces;
    shell.write("removed", &removed);
    for company in ["alice", "bob", "carol"] {
        shell.run(&format!("rulebook propose removed --as {company}"), 0);
    }
    assert_contains(&shell.feed("rulebook export", "", 0).0, &["phone ="]);

    let public = RULEBOOK.replace(r#", readers = ["seller"], erasable = true"#, "");
    let expected = ["The private field contact cannot become public"];
    assert_contains(&plan(shell, &public, 1), &expected);
    assert_lacks(&plan(shell, RULEBOOK, 0), &["was public"]);

    // Neither can the name of a confidential space.
    let swapped = removed.replace("readers = []\n", "");
    let swapped = swapped.replace("[spaces.notes]", "[spaces.notes]\nreaders = []");
    let expected = ["so desks would publish", "Its prefix was notes/."];
    assert_contains(&plan(shell, &swapped, 1), &expected);
}
