//! The `tags` command, which edits the member's tag file. A running member picks up the change.

use std::collections::BTreeSet;

use clap::Args;
use consortium_datadir::NodeError;
use consortium_node::overlay::files::{read_tags, write_tags};
use consortium_overlays::Tags;

use crate::commands::overlay::folders;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::lists;
use crate::shell::options::Common;
use crate::shell::output::{Output, say};

#[derive(Debug, Args)]
pub(crate) struct TagsArgs {
    /// Tags to set. Without any, the current tags are printed.
    #[arg(value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Tags to delete, separated by commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    delete: Vec<String>,
}

pub(super) fn run(common: &Common, args: &TagsArgs) -> Result<(), Failure> {
    let [dir] = &folders(common)?[..] else {
        let what = "tags belong to one member, but --dir contains a whole ledger";
        return Err(Failure::usage(
            ErrorName::WholeLedger,
            what,
            "name one member's directory with --dir",
        ));
    };

    let before = read_tags(dir).map_err(NodeError::from)?;
    let mut tags = before.as_map().clone();
    for name in &args.delete {
        if tags.remove(name).is_none() {
            say(format!("note: there is no tag '{name}' to delete"));
        }
    }

    let mut given = BTreeSet::new();
    for tag in &args.set {
        let bare = || {
            Failure::usage(
                ErrorName::InvalidValue,
                format!("the tag '{tag}' has no value"),
                "write it as NAME=VALUE",
            )
        };
        let (name, value) = tag.split_once('=').ok_or_else(bare)?;
        if !given.insert(name) {
            say(format!(
                "note: the tag '{name}' is given twice, and its last value is used"
            ));
        }
        tags.insert(name.into(), value.into());
    }

    let tags = Tags::try_from(tags);
    let tags = tags.map_err(|error| {
        Failure::usage(
            ErrorName::InvalidTag,
            error,
            "correct the tags; docs/operate/overlay.md lists the limits",
        )
    })?;
    if tags != before {
        write_tags(dir, &tags).map_err(NodeError::from)?;
    }

    Output::new(common).document(&tags, |tags| {
        let lines = tags
            .as_map()
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        lines.collect::<Vec<_>>().join("\n")
    })
}
