//! Fixes in a rulebook's text whatever a later release could read differently.
//!
//! Members and readers must compute the same from a stored text for as long as it is retained, but
//! the law of a time zone changes, formulas once told an absent field from a null one, and a text
//! before the number of a key once could not contain a slash. A proposal therefore appends the
//! table `pinned` to the file, if any of that matters to it. A stored text without that table means
//! what it has always meant.

use std::collections::BTreeSet;

use toml::de::{DeTable, DeValue};

use crate::zones::present_rule;

const HEADING: &str = "\n[pinned] # Added by `rulebook propose`, which replaces it.\n";
const ZONE_LINE_START: &str = "time_zone = \"";
const KEYS_LINE: &str = "text_in_keys = true\n";
const ABSENCE_LINE: &str = "absent_is_null = true\n";

/// The settings of a space or a field that contain formulas.
const FORMULA_SETTINGS: [&str; 3] = ["computed", "actions", "totals"];

/// Returns the text that a proposal of `file` stores. A text that is not TOML stays as it is.
pub fn pinned(file: &str) -> String {
    let file = unpinned(file);
    let pins = pins_for(&file);
    if pins.is_empty() {
        return file;
    }
    format!("{file}{HEADING}{pins}")
}

fn pins_for(file: &str) -> String {
    let Ok(document) = DeTable::parse(file.trim_start_matches('\u{feff}')) else {
        return String::new();
    };

    let mut pins = String::new();
    let mut words = Words::default();
    for (key, value) in document.get_ref() {
        if key.get_ref() == "time_zone"
            && let Some(rule) = value.get_ref().as_str().and_then(present_rule)
        {
            pins += &format!("{ZONE_LINE_START}{rule}\"\n");
        }
        words.add(key.get_ref(), value.get_ref(), false);
    }
    if words.has_text_before_number {
        pins += KEYS_LINE;
    }
    if !words.optional_fields.is_disjoint(&words.in_formulas) {
        pins += ABSENCE_LINE;
    }
    pins
}

/// Returns the file from which [`pinned`] has made `text`.
pub fn unpinned(text: &str) -> String {
    let Some((before, mut after)) = text.rsplit_once(HEADING) else {
        return text.to_owned();
    };

    // An author may have added further spaces below.
    if after.starts_with(ZONE_LINE_START) {
        after = after.split_once('\n').map_or("", |(_, rest)| rest);
    }
    after = after.strip_prefix(KEYS_LINE).unwrap_or(after);
    [before, after.strip_prefix(ABSENCE_LINE).unwrap_or(after)].concat()
}

/// The names that decide whether a formula may use an optional field. A word too many only adds a
/// pin that changes nothing.
#[derive(Default)]
struct Words {
    optional_fields: BTreeSet<String>,
    in_formulas: BTreeSet<String>,
    has_text_before_number: bool,
}

impl Words {
    fn add(&mut self, key: &str, value: &DeValue<'_>, is_in_formula: bool) {
        let is_in_formula = is_in_formula || FORMULA_SETTINGS.contains(&key);
        if is_in_formula && let Some(source) = value.as_str() {
            let words = source.split(|next: char| !next.is_ascii_alphanumeric() && next != '_');
            self.in_formulas.extend(words.map(str::to_owned));
        }

        self.has_text_before_number |= ends_key_without_text(value) == Some(true);
        for (setting, inner) in value.as_table().into_iter().flatten() {
            if setting.get_ref() == "optional" && inner.get_ref().as_bool() == Some(true) {
                self.optional_fields.insert(key.to_owned());
            }
            self.add(setting.get_ref(), inner.get_ref(), is_in_formula);
        }
    }
}

/// Returns whether `space` has a key of several fields, the last of which is not a text.
fn ends_key_without_text(space: &DeValue<'_>) -> Option<bool> {
    let template = space.get("key")?.get_ref().as_str()?;
    let (before, last) = template.rsplit_once('{')?;
    let (name, _) = last.split_once('}')?;

    let field = space.get("fields")?.get_ref().get(name)?.get_ref();
    let kind = field.get("type").map_or(field, |kind| kind.get_ref());
    Some(before.contains('{') && kind.as_str() != Some("text"))
}
