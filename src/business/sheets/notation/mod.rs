//! The one description of how a value is shown and read.
//!
//! Lists, searches, email, exports and imports all use a [`Notation`]. It combines the rulebook's
//! labels and units with a person's locale and time zone.
//!
//! Invariants:
//! - What is shown is read as the same value, and a search finds it. Tested by
//!   `whatever_is_shown_is_read_and_found_in_every_locale`.

mod read;
mod search;

use std::collections::BTreeMap;

use consortium_rulebook::{Field, Form, Kind, Rulebook};
use jiff::{Timestamp, civil};

pub use self::search::Word;
use crate::conventions::Conventions;
use crate::date::Order;
use crate::number::written_out;
use crate::row::field_name;
use crate::{Locale, Zone};

/// How one reader or one file writes values.
#[derive(Clone, Debug)]
pub struct Notation {
    locale: Option<Locale>,
    /// Without a zone, a time that is read must state its offset.
    pub(crate) zone: Option<Zone>,
    /// The label of each company that the rulebook names.
    companies: BTreeMap<String, String>,
    /// The decimal sign that a layout states in place of the locale's. The other of point and comma
    /// then separates thousands.
    pub(crate) stated_decimal: Option<char>,
    /// A layout can override the locale in this too. Without it, a date must have one reading.
    pub(crate) order: Option<Order>,
    /// The only currency that a number may show.
    pub(crate) currency: Option<String>,
}

impl Notation {
    /// Creates a notation. Without a locale, it shows dates in ISO form and numbers without groups.
    pub fn new(
        locale: Option<Locale>,
        zone: impl Into<Option<Zone>>,
        rulebook: Option<&Rulebook>,
    ) -> Self {
        let mut companies = BTreeMap::new();
        if let Some(rulebook) = rulebook {
            let members = rulebook.members().iter();
            companies.extend(members.map(|name| (name.clone(), name.clone())));
            companies.extend(rulebook.labels().clone());
        }
        Self {
            locale,
            zone: zone.into(),
            companies,
            stated_decimal: None,
            order: locale.and_then(|locale| locale.order),
            currency: None,
        }
    }

    /// Shows the string, number or truth value that is `stored` in `field`. A value that does not
    /// fit the field is returned as it is.
    pub fn show(&self, field: &Field, stored: &str) -> String {
        let unit = field.unit.as_deref();
        match Form::of(&field.kind) {
            // An integer without a unit is often a year or a serial number.
            Form::Integer if unit.is_none() => stored.into(),
            Form::Integer => self.amount(stored, None, unit),
            Form::Decimal(places) => self.amount(stored, places, unit),
            Form::Date => self.day(stored),
            Form::Time => self.time(stored),
            Form::Text | Form::Choice(_) | Form::Boolean | Form::Document | Form::Lines(_) => {
                self.label(field, stored).into()
            }
        }
    }

    /// Returns the label of a choice, a company or a truth value, or else what is `stored`.
    pub fn label<'a>(&'a self, field: &'a Field, stored: &'a str) -> &'a str {
        let labels = match stored {
            "true" if field.kind == Kind::Boolean => return "Yes",
            "false" if field.kind == Kind::Boolean => return "No",
            _ if field.kind == Kind::Member => &self.companies,
            _ => &field.choice_labels,
        };
        labels.get(stored).map_or(stored, String::as_str)
    }

    /// Shows a JSON number with all its digits and at least `places` decimals.
    pub fn amount(&self, digits: &str, places: Option<u8>, unit: Option<&str>) -> String {
        let Some(mut text) = written_out(digits, places.unwrap_or(0)) else {
            return digits.into();
        };
        if let Some(conventions) = self.conventions() {
            text = conventions.number(&text);
        }
        match unit {
            None => text,
            Some("%") => text + "%",
            Some(unit) => format!("{text} {unit}"),
        }
    }

    /// Shows a date such as `2027-01-31`.
    pub fn day(&self, stored: &str) -> String {
        match (self.conventions(), stored.parse()) {
            (Some(conventions), Ok(date)) => conventions.day(date),
            _ => stored.into(),
        }
    }

    /// Shows a time such as `2027-01-31T12:00:00Z` to the minute, as the zone's clocks show it.
    pub fn time(&self, stored: &str) -> String {
        match (self.conventions(), self.on_clock(stored)) {
            (Some(conventions), Some(time)) => conventions.minute(time),
            (None, Some(time)) => time.strftime("%F %R").to_string(),
            (_, None) => stored.into(),
        }
    }

    /// Returns a time in the form `2027-01-31T13:00:00`, as the zone's clocks show it.
    pub fn local_time(&self, stored: &str) -> Option<String> {
        Some(self.on_clock(stored)?.to_string())
    }

    pub(crate) fn on_clock(&self, stored: &str) -> Option<civil::DateTime> {
        match (stored.parse::<Timestamp>(), &self.zone) {
            (Ok(time), Some(zone)) => Some(zone.rules.to_datetime(time)),
            (Ok(time), None) => Some(Zone::default().rules.to_datetime(time)),
            // The last day of the year 9999 means "never", and has no next day to move into.
            (Err(_), _) if stored.starts_with("9999-12-3") => stored.get(..19)?.parse().ok(),
            (Err(_), _) => None,
        }
    }

    /// Returns the decimal sign. Without one, a number must have one reading.
    pub(crate) fn decimal(&self) -> Option<char> {
        self.stated_decimal
            .or(self.locale.map(|locale| locale.decimal))
    }

    fn conventions(&self) -> Option<&'static Conventions> {
        self.locale?.conventions()
    }
}

/// Returns the heading of a field's column, such as `Net (GBP)`.
pub(crate) fn heading_of(field: &Field) -> String {
    match &field.unit {
        Some(unit) => format!("{} ({unit})", field.title()),
        None => field.title(),
    }
}

/// Returns whether a heading means a field, so that `Due date` means `due_date` and `dueDate`.
pub fn means(heading: &str, field: &str) -> bool {
    letters(heading) == letters(field)
}

fn letters(name: &str) -> String {
    field_name(name).replace([' ', '_', '-'], "")
}

/// Returns the one field that has `heading` as its name or its label, with or without its unit.
pub(crate) fn find_field<'a>(fields: &'a [Field], heading: &str) -> Option<&'a Field> {
    let wanted = letters(heading);
    let exact = heading.trim().replace(' ', "_");

    // A space can have both `a_b` and `ab`, and one field's label can be another's name.
    let tests: [&dyn Fn(&Field) -> bool; 4] = [
        &|field| field.name == heading,
        &|field| heading_of(field) == heading,
        &|field| field.name.eq_ignore_ascii_case(&exact),
        &|field| {
            let names = [field.name.clone(), field.title(), heading_of(field)];
            names.iter().any(|name| letters(name) == wanted)
        },
    ];
    for test in tests {
        match Vec::from_iter(fields.iter().filter(|field| test(field)))[..] {
            [] => {}
            [only] => return Some(only),
            _ => return None,
        }
    }
    None
}
