//! Reads the text of a cell as a value. A text that could mean two values is an error.

use consortium_rulebook::{self as rulebook, Field};
use jiff::tz::AmbiguousOffset;

use super::Notation;
use crate::amount::{Amount, can_mean, is_debit_or_credit, unit_code};
use crate::column::Kind;
use crate::conventions::visible;
use crate::date::{self, Date, Order};
use crate::error::{Doubt, Problem};
use crate::time::{Time, offset_text, parse_offset};
use crate::{json, number, words};

impl Notation {
    /// Returns the JSON for a `cell` that is not empty. `is_number` says that a workbook stores it
    /// as a number, so that it has a decimal point in every locale.
    pub(crate) fn read_cell(
        &self,
        column: &str,
        kind: Kind,
        field: Option<&Field>,
        cell: &str,
        is_number: bool,
    ) -> Result<String, Problem> {
        let value = self.value(kind, field, cell, is_number);
        value.map_err(|doubt| doubt.about(column, cell))
    }

    fn value(
        &self,
        kind: Kind,
        field: Option<&Field>,
        cell: &str,
        is_number: bool,
    ) -> Result<String, Doubt> {
        let number = || {
            if is_number {
                return Ok(cell.to_owned());
            }
            self.number(cell, field.and_then(|field| field.unit.as_deref()))
        };

        match kind {
            Kind::Text => Ok(json::string(self.unlabelled(field, cell)?)),
            Kind::Number => number(),
            Kind::Integer => {
                let whole = number::without_zero_fraction(&number()?).map(str::to_owned);
                whole.ok_or(Doubt::Not("a whole number"))
            }
            Kind::Date => Ok(json::string(&self.date_text(field, cell)?)),
            Kind::Boolean => {
                let word = words::stated_boolean(cell).map(str::to_owned);
                word.ok_or(Doubt::Not("yes or no"))
            }
            Kind::Json => json::of_value(cell).map_err(|_| Doubt::Not("valid JSON")),
        }
    }

    /// Returns the choice or company that `cell` names. The rulebook judges any other text.
    fn unlabelled<'a>(&'a self, field: Option<&'a Field>, cell: &'a str) -> Result<&'a str, Doubt> {
        let Some(field) = field else {
            return Ok(cell);
        };
        let values: Vec<&String> = if let rulebook::Kind::Choice(choices) = &field.kind {
            choices.iter().collect()
        } else if field.kind == rulebook::Kind::Member {
            self.companies.keys().collect()
        } else {
            return Ok(cell);
        };

        let matching = |is_same: &dyn Fn(&str) -> bool| {
            let is_named = |value: &&String| is_same(value) || is_same(self.label(field, value));
            Vec::from_iter(values.iter().copied().filter(is_named))
        };
        let mut found = matching(&|name| name == cell);

        // The rulebook does not list every partner, so a name must not pass for a similar label.
        let lower = cell.to_lowercase();
        let may_be_partner =
            field.kind == rulebook::Kind::Member && lower == cell && !cell.contains(' ');
        if found.is_empty() && !may_be_partner {
            found = matching(&|name| name.to_lowercase() == lower);
        }

        match found[..] {
            [] => Ok(cell),
            [only] => Ok(only),
            [one, other, ..] => Err(Doubt::Needs(format!(
                "name one value, but this can mean {one} or {other}"
            ))),
        }
    }

    /// Returns the JSON for a number, which may show its `unit`.
    pub(super) fn number(&self, cell: &str, unit: Option<&str>) -> Result<String, Doubt> {
        let wrong = || Doubt::Not(number::example(self.decimal().unwrap_or('.')));

        let mut text = self.usual(cell);
        if let Some(conventions) = self.conventions()
            && !number::GROUPING.contains(&conventions.group)
        {
            text = text.replace(conventions.group, " ");
        }

        let bare = unit.and_then(|unit| text.strip_suffix(unit));
        let bare = bare.filter(|bare| bare.ends_with(|c: char| c.is_ascii_digit() || c == ' '));
        let amount = match Amount::split(bare.unwrap_or(&text)) {
            Some(amount) => amount,
            None if is_debit_or_credit(&text) => return Err(Doubt::DebitOrCredit),
            None => return Err(wrong()),
        };

        if let Some(sign) = amount.currency {
            // Without a unit, `19%` can stand for 19 or 0.19.
            if unit.is_none() && sign == "%" {
                return Err(wrong());
            }
            let expected = unit.or(self.currency.as_deref());
            if let Some(other) = expected.filter(|other| !can_mean(unit_code(sign), other)) {
                return Err(Doubt::Needs(format!("be in {other}")));
            }
        }

        let decimal = self.decimal().or_else(|| amount.decimal());
        let decimal = decimal.ok_or(Doubt::Could("be read as different numbers"))?;
        let json = amount.to_json(decimal).ok_or_else(wrong)?;

        // French separates thousands with a space, so `1.250` may as well have a decimal point.
        let other = if decimal == ',' { '.' } else { ',' };
        if self.stated_decimal.is_none()
            && self
                .conventions()
                .is_some_and(|conventions| conventions.group != other)
            && amount.digits.contains(other)
            && amount.to_json(other).is_some()
        {
            return Err(Doubt::Could(
                "be read as different numbers, because the locale has neither thousands nor \
                 fractions with this sign",
            ));
        }
        Ok(json)
    }

    fn date_text(&self, field: Option<&Field>, cell: &str) -> Result<String, Doubt> {
        let Date { day, time } = self.date(cell)?;
        let is = |kind: rulebook::Kind| field.is_some_and(|field| field.kind == kind);

        // A workbook stores midnight like a day, and some programs write a day as midnight.
        let midnight = Time {
            clock: "00:00:00".into(),
            offset: None,
        };
        let is_midnight = |time: &Time| {
            time.offset.is_none() && time.clock.chars().all(|digit| "0:.".contains(digit))
        };
        let Time { clock, offset } = match time {
            None if is(rulebook::Kind::Time) => midnight,
            Some(time) if !(is(rulebook::Kind::Date) && is_midnight(&time)) => time,
            Some(_) | None => return Ok(day.to_string()),
        };
        if let Some(offset) = offset {
            return Ok(format!("{day}T{clock}{}", offset_text(offset)));
        }

        let zone = self.zone.as_ref().ok_or(Doubt::NoOffset)?;
        let local = day.to_datetime(clock.parse().map_err(|_| Doubt::Not("a time"))?);
        match zone.rules.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } if offset.seconds() % 60 == 0 => {
                Ok(format!("{day}T{clock}{}", offset_text(offset)))
            }
            // RFC 3339 cannot state the offsets from before standard time, which have seconds.
            AmbiguousOffset::Unambiguous { offset } => {
                let time = offset.to_timestamp(local);
                Ok(time.map_err(|_| Doubt::NoOffset)?.to_string())
            }
            AmbiguousOffset::Gap { .. } => Err(Doubt::Not(
                "a time that exists, because the clocks go forward",
            )),
            AmbiguousOffset::Fold { .. } => Err(Doubt::Not(
                "a time with an offset such as +01:00, which it needs because the clocks go back",
            )),
        }
    }

    pub(super) fn date(&self, cell: &str) -> Result<Date, Doubt> {
        let text = self.usual(cell);
        let local_order = self.locale.and_then(|locale| locale.order);
        let order = self.order;
        if order == local_order
            && let Some(date) = self.shown_date(&text)
            && date::is_likely_year(date.day.year())
        {
            return Ok(date);
        }

        let read = |order| date::parse(&text, order, self.locale);
        let ambiguous = Doubt::Could("start with the day or the month");
        // Only a locale can say that a date with points starts with the month.
        let has_points = text.trim_start_matches(char::is_numeric).starts_with('.');
        let date = match order {
            Some(Order::MonthFirst) if has_points && local_order.is_none() => {
                return Err(ambiguous);
            }
            Some(order) => read(order),
            None => match [Order::DayFirst, Order::MonthFirst].map(read) {
                [Some(one), Some(other)] if one != other => return Err(ambiguous),
                [one, other] => one.or(other),
            },
        };
        date.ok_or(Doubt::Not(if order == Some(Order::MonthFirst) {
            "a date such as 2026-12-31 or 12/31/2026 09:30"
        } else {
            "a date such as 2026-12-31 or 31/12/2026 09:30"
        }))
    }

    /// Reads a date or a time as the page shows it. An exact time ends like `UTC+01:00`.
    fn shown_date(&self, text: &str) -> Option<Date> {
        let conventions = self.conventions()?;
        if let Some(day) = conventions.read_day(text) {
            return Some(Date { day, time: None });
        }

        let (start, last_word) = text.rsplit_once(' ')?;
        let offset = parse_offset(last_word);
        let local = conventions.read_time(if offset.is_some() { start } else { text })?;
        let clock = local.time().to_string();
        Some(Date {
            day: local.date(),
            time: Some(Time { clock, offset }),
        })
    }

    /// Returns `text` with ordinary spaces and the digits 0 to 9.
    pub(super) fn usual(&self, text: &str) -> String {
        let text = visible(text);
        match self.conventions() {
            Some(conventions) if !text.is_ascii() => conventions.with_usual_digits(&text),
            Some(_) | None => text.into_owned(),
        }
    }
}
