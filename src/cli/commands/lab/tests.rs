//! Experiments give the figures that the documents name.

use super::*;
use crate::args::Command;
use crate::tests::parse;

fn parsed(line: &str) -> CommitteeArgs {
    let words = std::iter::once("consortium").chain(line.split(' '));
    match parse(words.map(Into::into)).map(|cli| cli.command) {
        Ok(Command::Lab(LabCommand::Committee(args))) => args,
        _ => panic!("{line} is no experiment with committees"),
    }
}

#[test]
fn committees_have_the_sizes_of_the_documented_table() {
    let all = committees(&parsed("lab committee")).expect("rows");
    assert_eq!(all.len(), 27);
    let line = "lab committee --members 1000 --byzantine 7.5,10 --crashed 2.5";
    let rows = committees(&parsed(line)).expect("rows");
    let seats: Vec<_> = rows.iter().map(|row| row.seats).collect();
    assert_eq!(seats[..3], [Some(52), Some(79), Some(103)]);
    let failures = rows.iter().zip([1e-6, 1e-9, 1e-12]);
    for (row, most) in failures {
        assert!(row.failure.is_some_and(|failure| failure <= most));
        assert!(row.draws_median.is_some_and(|draws| draws > 0.69 / most));
    }
}

#[test]
fn what_cannot_be_is_left_out_or_wrong_usage() {
    let certain = committees(&parsed("lab committee --members 100 --byzantine 5")).expect("rows");
    assert_eq!(
        (certain[0].seats, certain[0].failure),
        (Some(16), Some(0.0))
    );
    assert_eq!(certain[0].draws_median, None, "it never fails");
    let none = committees(&parsed("lab committee --members 100 --byzantine 33.3")).expect("rows");
    assert_eq!((none[0].seats, none[0].failure), (None, None));
    for line in [
        "lab committee --byzantine 20 --crashed 13.34",
        "lab committee --byzantine 101",
        "lab committee --crashed NaN",
    ] {
        assert!(committees(&parsed(line)).is_err(), "{line}");
    }
}

#[test]
fn rows_are_written_as_csv() {
    let args = parsed("lab committee --members 100 --byzantine 5 --one-in 1000000");
    let rows: Vec<_> = committees(&args)
        .expect("rows")
        .iter()
        .map(Committee::cells)
        .collect();
    assert_eq!(
        csv(&Committee::HEADS, &rows),
        "members,byzantine_percent,crashed_percent,one_in,seats,failure,draws_median\n\
         100,5,0,1000000,16,0.00e0,\n"
    );
}

#[test]
fn an_experiment_with_an_overlay_writes_its_rows_and_pictures_and_an_unknown_one_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let (rows, pictures) = (folder.path().join("rows.csv"), folder.path().join("new"));
    let swim = |experiment: &str| {
        let words = "consortium lab swim --progress none --members 8 --experiment".split(' ');
        let mut words: Vec<std::ffi::OsString> = words.map(Into::into).collect();
        words.extend([experiment.into(), "--csv".into(), rows.clone().into()]);
        words.extend(["--pictures".into(), pictures.clone().into()]);
        let cli = parse(words).expect("the words are right");
        let Command::Lab(command) = &cli.command else {
            panic!("it is an experiment");
        };
        run(&cli.common, command)
    };
    swim("1").expect("a missed target is no failure");
    let read = |path: &Path| std::fs::read_to_string(path).expect("it was written");
    let row = "1,\"messages that a member sends in a period, 8 members\",2,2.0,1.96 to 2.04,met";
    assert_eq!(read(&rows).lines().nth(1), Some(row));
    assert!(read(&pictures.join("swim-load.svg")).starts_with("<svg"));
    assert!(read(&pictures.join("swim-load.csv")).contains("\nmean,8,2\n"));
    let refused = swim("11").expect_err("it is HyParView's");
    assert!(
        refused.next.to_string().ends_with("1,2,3,4,5,6,7,8,9,10"),
        "{refused}"
    );
}
