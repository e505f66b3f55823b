//! Parses the items of comma-separated lists, which people often write as `"alice, bob"`.

use std::str::FromStr;

/// Parses one item without the spaces around it.
pub(crate) fn item<T: FromStr>(text: &str) -> Result<T, T::Err> {
    text.trim_ascii().parse()
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command};

    use consortium_records::Who;

    /// Returns the items that `option` reads from `text`, or `None` if it rejects them.
    fn parse(option: &Arg, text: &str) -> Option<String> {
        let list = Arg::new("list").value_delimiter(',');
        let command = Command::new("").arg(list.value_parser(option.get_value_parser().clone()));
        let found = command.try_get_matches_from(["", text]).ok()?;
        let texts = found.try_get_many::<String>("list");
        let names = found.try_get_many::<Who>("list");
        let pairs = found.try_get_many::<(String, String)>("list");
        let items = (
            texts.ok().flatten().map(Vec::from_iter),
            names.ok().flatten().map(Vec::from_iter),
            pairs.ok().flatten().map(Vec::from_iter),
        );
        Some(format!("{items:?}"))
    }

    #[test]
    fn every_list_of_names_accepts_a_space_after_the_comma() {
        let mut commands = vec![crate::cli::args::command()];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            let options = command.get_arguments();
            for option in options.filter(|option| option.get_value_delimiter().is_some()) {
                for tight in ["alice,bob", "alice=a,bob=b"] {
                    let spaced = parse(option, &tight.replace(',', ", "));
                    let id = option.get_id();
                    assert_eq!(spaced, parse(option, tight), "{command} {id}");
                }
            }
        }
    }
}
