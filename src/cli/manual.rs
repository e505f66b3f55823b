//! The `completions` and `man` commands, which need the whole grammar.

use crate::args::{CompletionsArgs, ManArgs, command};
use crate::extension::Extension;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::Output;
use crate::shell::program;

pub(crate) fn completions<E: Extension>(
    common: &Common,
    args: &CompletionsArgs,
) -> Result<(), Failure> {
    let name = program::name().rsplit('/').next().unwrap_or_default();
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut command::<E>(), name, &mut text);
    Output::new(common).bytes(&text)
}

pub(crate) fn man<E: Extension>(common: &Common, args: &ManArgs) -> Result<(), Failure> {
    let mut whole = command::<E>();
    whole.build();

    let page = match &args.command {
        None => whole,
        Some(name) => {
            let found = whole.find_subcommand(name).cloned();
            let found = found.ok_or_else(|| {
                Failure::usage(
                    ErrorName::InvalidValue,
                    format!("there is no command '{name}'"),
                    "`consortium help --all` lists the commands",
                )
            })?;
            found.name(format!("consortium-{name}"))
        }
    };

    let mut text = Vec::new();
    clap_mangen::Man::new(page).render(&mut text)?;
    Output::new(common).bytes(&text)
}
