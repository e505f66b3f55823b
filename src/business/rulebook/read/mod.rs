//! Reads the text of a rulebook.
//!
//! It takes two passes. The first reads what each space declares. The second compiles the rules and
//! reads the test cases, which can depend on spaces that come later in the file.

mod actions;
mod cases;
mod companies;
mod derived;
mod fields;
mod figures;
mod finished;
mod item;
mod labels;
mod private;
mod rules;
mod settings;
mod time_zone;
mod totals;
mod writers;

use std::collections::BTreeSet;
use std::sync::Arc;

use consortium_records::unstable::TOTALS_MAX;
use consortium_rules::is_deceptive;
use toml::de::DeTable;

pub(crate) use self::cases::{Step, TestCase, Values};
pub(crate) use self::companies::Groups;
use self::item::{Item, Table};
pub(crate) use self::settings::{MODES, NAME_BYTES_MAX, UNITS, default_prefix};
use crate::compile::Compiler;
use crate::derive::Names;
use crate::error::Error;
use crate::rulebook::Edition;
use crate::rulebook::{COMPILED_BYTES_MAX, Rulebook, SPACES_MAX, TEXT_BYTES_MAX};
use crate::space::Space;

/// The most writes in the test cases of a file. Each can cost as much as an operation.
const CASES_MAX: usize = 256;

pub(crate) fn rulebook(original: &str) -> Result<Rulebook, Error> {
    if original.len() > TEXT_BYTES_MAX {
        let message = "a rulebook can have at most 65,536 bytes, and this one continues";
        return Err(Error::at(original, TEXT_BYTES_MAX, message));
    }

    let text = &normalized(original);
    if let Some((offset, character)) = text.char_indices().find(|(_, found)| is_invisible(*found)) {
        let message = format!(
            "the character U+{:04X} is invisible or reorders text, so a reviewer could miss it: \
             remove it",
            u32::from(character)
        );
        return Err(Error::at(text, offset, &message));
    }

    let mut document = DeTable::parse(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        Error::at(text, offset, error.message())
    })?;
    let groups = Arc::new(companies::groups(&Table::new(text, document.get_ref()))?);
    companies::replace_groups(document.get_mut(), &groups);

    let top = Table::new(text, document.get_ref());
    let top = top.only(&[
        "edition",
        "title",
        "time_zone",
        "members",
        "partners",
        "groups",
        "labels",
        "spaces",
        "case_state",
        "pinned",
    ])?;

    let edition = top.read("edition", edition)?.unwrap_or_default();
    let items = top.entries("spaces")?;
    let mut spaces = declared_spaces(&items, &groups)?;
    if let Some((index, reason)) = crate::documents::find_obstacle(&spaces) {
        return Err(items[index].key_error(&reason));
    }

    let pins =
        Table(top.entries("pinned")?).only(&["time_zone", "text_in_keys", "absent_is_null"])?;
    for space in &mut spaces {
        space.has_text_in_keys = pins.flag("text_in_keys")?;
        space.takes_absent_for_null = pins.flag("absent_is_null")?;
    }

    let (zone, named_zone) = time_zone::read(&top, &pins)?;
    derived::resolve_references(&items, &mut spaces, edition, &zone)?;

    let has_partners = top.flag("partners")?;
    for (item, space) in items.iter().zip(&mut spaces) {
        companies::check_names(space, *item)?;
        if has_partners {
            companies::open_to_partners(&mut space.fields);
        }
    }

    let members = companies::named(&top, &groups, &spaces)?;
    compile(&items, &mut spaces, &members, edition, &zone)?;

    labels::add(&items, &mut spaces)?;
    for (index, item) in items.iter().enumerate() {
        let names = Names {
            spaces: &spaces,
            zone: &zone,
        };
        spaces[index].actions = actions::actions(&item.table()?, &spaces[index], names)?;
    }

    let case_state = top.read("case_state", |item| cases::values(item, &spaces))?;
    Ok(Rulebook {
        edition,
        title: top.read("title", Item::prose)?,
        time_zone: top.read("time_zone", Item::prose)?,
        named_zone,
        case_state: case_state.unwrap_or_default(),
        labels: labels::Siblings::new(&members).all(&top)?,
        members,
        has_partners,
        spaces,
    })
}

fn edition(item: Item<'_>) -> Result<Edition, Error> {
    match item.integer(1, 2) {
        Ok(1_u32) => Ok(Edition::First),
        Ok(_) => Ok(Edition::Second),
        Err(_) => Err(item.must_be("2")),
    }
}

/// Removes what editors on Windows add to a text.
pub(crate) fn normalized(text: &str) -> String {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    text.replace("\r\n", "\n")
}

/// Returns whether a character could hide something from a reviewer. These are the controls, and
/// Unicode's default ignorable code points. The list is written out, so that it never changes.
pub(crate) fn is_invisible(character: char) -> bool {
    let is_ignorable = matches!(character, '\u{ad}' | '\u{34f}' | '\u{115f}' | '\u{1160}'
        | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}' | '\u{200c}' | '\u{200d}'
        | '\u{206a}'..='\u{206f}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{ffa0}'
        | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}'
        | '\u{e0000}'..='\u{e0fff}');
    is_ignorable || is_deceptive(character) && !matches!(character, '\n' | '\t')
}

fn declared_spaces(items: &[Item<'_>], groups: &Arc<Groups>) -> Result<Vec<Space>, Error> {
    if let Some(item) = items.get(SPACES_MAX) {
        return Err(item.key_error("a rulebook can have at most 64 spaces"));
    }

    let mut spaces: Vec<Space> = Vec::new();
    for item in items {
        let mut space = settings::space(*item)?;
        space.company_groups = Arc::clone(groups);
        fields::add_fields(&mut space, &item.table()?, items)?;
        rules::check_field_count(&space, *item)?;
        space.is_deletable = rules::is_deletable(&space, &item.table()?)?;

        let overlaps = |other: &&Space| {
            other.prefix.starts_with(&space.prefix) || space.prefix.starts_with(&other.prefix)
        };
        if let Some(other) = spaces.iter().find(overlaps) {
            return Err(item.key_error(&format!(
                "the prefix '{}' overlaps '{}' of the space {}: no prefix may begin with another",
                String::from_utf8_lossy(&space.prefix),
                String::from_utf8_lossy(&other.prefix),
                other.name
            )));
        }
        spaces.push(space);
    }
    Ok(spaces)
}

/// Adds the rules and the test cases to each space.
fn compile(
    items: &[Item<'_>],
    spaces: &mut [Space],
    members: &BTreeSet<String>,
    edition: Edition,
    zone: &str,
) -> Result<(), Error> {
    let declared = spaces.to_vec();
    let compiler = Compiler {
        spaces: &declared,
        edition,
        members,
        zone,
    };
    let limits = rules::limits(items, &compiler)?;

    let mut compiled_bytes = 0;
    let mut kept_totals = BTreeSet::new();
    let mut step_count = 0;
    for (item, space) in items.iter().zip(spaces) {
        let table = item.table()?;
        space.finished = table.read("finished", |item| finished::read(item, space))?;
        rules::add_rules(space, *item, &compiler, &limits)?;
        kept_totals.extend(space.kept_totals.iter().cloned());
        if kept_totals.len() > TOTALS_MAX {
            return Err(item.key_error("with this space, the members would keep over 64 totals"));
        }

        compiled_bytes += space.rule_set.to_bytes().len();
        if compiled_bytes > COMPILED_BYTES_MAX {
            return Err(item.key_error(
                "with this space, the fields and rules of the rulebook compile to more than \
                 61,440 bytes",
            ));
        }

        for case in table.read("cases", Item::list)?.unwrap_or_default() {
            let test = cases::case(case, space, &declared)?;
            step_count += test.steps.len();
            if step_count > CASES_MAX {
                return Err(case.error("a rulebook can have at most 256 test cases or steps"));
            }
            space.cases.push(test);
        }
    }
    Ok(())
}
