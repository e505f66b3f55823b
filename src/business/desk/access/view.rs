//! A space and its records as one caller may see them.
//!
//! If a space has hidden fields, the caller sees only the other declared ones. A field of an
//! earlier rulebook, or a value that is not an object, could have the hidden value in another form.
//!
//! Invariants:
//! - Lists, records, histories, documents and the feed get values and sums only through a `View`,
//!   which needs a decision on the caller's rights. Enforced by `View`, whose fields are private.

use bytes::Bytes;
use consortium_client::entries::HiddenField;
use consortium_rulebook::{Field, Figure, Month, Space, SpaceTotal};
use consortium_sheets::{Json, is_numeric};

use super::caller::Caller;
use super::rights::{Denial, Right, split};
use crate::api::{Lack, RecordState};
use crate::config::Grant;
use crate::mirror::row::{Body, Row};
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

/// The text that replaces the message of a breach if that could reveal a hidden field.
const UNEXPLAINED_BREACH: &str = "the record needs a correction";

pub(crate) struct View<'b> {
    space: &'b Space,
    fields: Vec<&'b Field>,
    shows_breaches: bool,
}

/// A version of a record without what its caller may not see.
#[derive(Clone, Copy)]
pub(crate) struct Visible<'a> {
    view: &'a View<'a>,
    row: &'a Row,
    /// Whether a record in breach shows its outline.
    is_outline: bool,
}

impl Caller {
    /// Returns the space `name`, if the caller has `right` there.
    pub(crate) fn view<'b>(
        &self,
        right: Right,
        rulebook: &'b ActiveRulebook,
        name: &str,
    ) -> Result<View<'b>, Denial> {
        View::new(&self.grant, right, rulebook, name)
    }

    pub(crate) fn sees(&self, rulebook: &ActiveRulebook, space: &str, field: &str) -> bool {
        self.view(Right::Read, rulebook, space)
            .is_ok_and(|view| view.shows(field))
    }

    /// Returns whether all inputs of `figure`, which belongs to `space`, are visible.
    pub(crate) fn sees_figure(
        &self,
        rulebook: &ActiveRulebook,
        space: &Space,
        figure: &Figure,
    ) -> bool {
        let sees_total = |total: &SpaceTotal| {
            let mut inputs = total.inputs.iter();
            inputs.all(|name| self.sees(rulebook, &total.source, name))
        };
        let mut fields = figure.fields.iter();
        space.totals_in(figure).all(sees_total)
            && fields.all(|name| self.sees(rulebook, &space.name, name))
    }

    /// Returns the space `name` for reading, with the visible figures as further fields. For a list
    /// of one `month`, these are only the figures that have months.
    pub(crate) fn view_with_figures<'b>(
        &self,
        rulebook: &'b ActiveRulebook,
        name: &str,
        month: Option<Month>,
    ) -> Result<View<'b>, Denial> {
        let mut view = self.view(Right::Read, rulebook, name)?;
        let Some(wider) = rulebook.with_figures(name) else {
            return Ok(view);
        };

        let own = view.space;
        for column in &wider.fields {
            if let Some(figure) = own.figure(&column.name)
                && (figure.has_months || month.is_none())
                && self.sees_figure(rulebook, own, figure)
            {
                view.fields.push(column);
            }
        }
        view.space = wider;
        Ok(view)
    }
}

impl<'b> View<'b> {
    pub(crate) fn new(
        grant: &Grant,
        right: Right,
        rulebook: &'b ActiveRulebook,
        name: &str,
    ) -> Result<Self, Denial> {
        let space = rulebook
            .named(name)
            .ok_or_else(|| Denial::NoSpace(name.into()))?;
        grant.decide(right, rulebook, name)?;

        let mut fields = Vec::from_iter(&space.fields);
        for path in grant.hidden_in(rulebook, name) {
            fields.retain(|field| field.name != split(path).1);
        }
        Ok(Self {
            space,
            fields,
            shows_breaches: grant.decide(Right::SeeBreaches, rulebook, name).is_ok(),
        })
    }

    pub(crate) fn space(&self) -> &'b Space {
        self.space
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = &'b Field> {
        self.fields.iter().copied()
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.fields.len() == self.space.fields.len()
    }

    /// Returns whether the caller may see a record in breach, and what is wrong with it.
    pub(crate) fn shows_breaches(&self) -> bool {
        self.shows_breaches
    }

    pub(crate) fn shows(&self, name: &str) -> bool {
        self.is_whole() || self.fields().any(|field| field.name == name)
    }

    pub(crate) fn of<'a>(&'a self, row: &'a Row) -> Visible<'a> {
        Visible {
            view: self,
            row,
            is_outline: false,
        }
    }

    /// Fails if a change names a hidden field, because even an expected value would test a guess.
    pub(crate) fn require_visible(&self, name: &str) -> Result<(), Denial> {
        if self.shows(name) {
            return Ok(());
        }
        Err(Denial::Hidden(format!("{}.{name}", self.space.name)))
    }

    /// Fails if setting `fields` could pass a hidden value to another company, or clear it.
    pub(crate) fn require_same_readers(&self, fields: &Json) -> Result<(), Problem> {
        // A computed reader can follow any input of a formula, such as a reference, but no amount.
        let is_input =
            |field: &Field| self.space.affects_computed(&field.name) && !is_numeric(field);
        let mut named = self
            .fields()
            .filter(|field| fields.get(&field.name).is_some());
        let sets_input = named.any(is_input);
        let may_change = |name: &&String| {
            fields.get(name).is_some()
                || sets_input && self.space.field(name).is_some_and(Field::is_computed)
        };

        for group in &self.space.groups {
            if let Some(reader) = group.reader_fields.iter().find(may_change)
                && !group.fields.iter().all(|name| self.shows(name))
            {
                let message = format!("{reader} decides who reads a field that is hidden from you");
                return Err(Code::Forbidden
                    .because(message)
                    .at_field(Some(reader.clone())));
            }
        }
        Ok(())
    }
}

impl<'a> Visible<'a> {
    /// Returns the key without the space's prefix.
    pub(crate) fn key(self) -> &'a [u8] {
        let key = &self.row.key;
        key.strip_prefix(&self.view.space.prefix[..]).unwrap_or(key)
    }

    pub(crate) fn state(self) -> RecordState {
        match self.row.body {
            Body::Text(_) if !self.view.is_whole() => RecordState::Unreadable,
            Body::Fields(_) | Body::Text(_) => RecordState::Present,
            Body::Outline(_) => RecordState::Unreadable,
            Body::Lacking(state) => state,
        }
    }

    pub(crate) fn field(self, name: &str) -> Option<&'a Json> {
        if !self.view.shows(name) {
            return None;
        }
        if self.is_outline {
            return self.row.outline()?.get(name);
        }
        self.row.fields()?.get(name)
    }

    /// Returns the row in a form that has the field `name`, if its outline does. That can rule the
    /// record out of a list or a group, but it must never be a reason to act on it.
    pub(crate) fn outline_with(self, name: &str) -> Option<Self> {
        let outline = Self {
            is_outline: true,
            ..self
        };
        outline.field(name).map(|_| outline)
    }

    pub(crate) fn lack_of(self, field: &Field) -> Option<Lack> {
        self.row.lack_of(&field.name)
    }

    pub(crate) fn fields(self) -> impl Iterator<Item = &'a (Box<str>, Json)> {
        let all = self.row.fields().into_iter().flat_map(Json::fields);
        all.filter(move |(name, _)| self.view.shows(name))
    }

    /// Returns a copy of the fields, if the value is an object.
    pub(crate) fn object(self) -> Option<Json> {
        self.row.fields()?;
        Some(Json::Object(self.fields().cloned().collect()))
    }

    pub(crate) fn text(self) -> Option<&'a Bytes> {
        match &self.row.body {
            Body::Text(text) if self.view.is_whole() => Some(text),
            Body::Text(_) | Body::Fields(_) | Body::Outline(_) | Body::Lacking(_) => None,
        }
    }

    /// Returns the private fields that the desk itself cannot read.
    pub(crate) fn unreadable_fields(self) -> impl Iterator<Item = &'a HiddenField> {
        let all = self.row.hidden_fields.iter();
        all.filter(move |field| self.view.shows(&field.name))
    }

    pub(crate) fn breach(self) -> Option<&'a str> {
        let message = self.row.breach.as_ref()?;
        if !self.view.shows_breaches {
            return Some(UNEXPLAINED_BREACH);
        }
        Some(message)
    }

    /// Returns the name of each signer's key, with the person who has acted.
    pub(crate) fn signers(self) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
        self.row
            .signers
            .iter()
            .enumerate()
            .map(move |(index, name)| {
                let person = self.row.people.get(index).and_then(Option::as_deref);
                (name.as_str(), person)
            })
    }

    pub(crate) fn height(self) -> Option<u64> {
        self.row.height
    }

    pub(crate) fn time_us(self) -> Option<u64> {
        self.row.time_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_value_stays_hidden_under_a_former_name_as_text_and_in_a_breach() {
        let text = "[spaces.orders]\nowner = 'alice'\nfields = { site = 'text', sum = 'integer' }";
        let rulebook = ActiveRulebook::parse(text).unwrap();
        let grant = toml::from_str("read = ['*']\nhide = ['orders.sum']").unwrap();
        let view = View::new(&grant, Right::Read, &rulebook, "orders").unwrap();

        let mut row = Row::with_fields("orders/1", r#"{"site":"A","sum":7,"former":7}"#);
        assert_eq!(view.of(&row).object(), Json::parse(br#"{"site":"A"}"#));
        assert_eq!(view.of(&row).field("sum"), None);

        let disputed = Row::in_breach("orders/1", r#"{"site":"A","sum":7}"#);
        assert_eq!(view.of(&disputed).breach(), Some(UNEXPLAINED_BREACH));
        assert_eq!(view.of(&disputed).object(), None);
        assert!(view.of(&disputed).outline_with("sum").is_none());

        row.body = Body::Text(r#"{"sum":7,"sum":7}"#.into());
        assert_eq!(view.of(&row).text(), None);
    }

    #[test]
    fn a_field_that_is_derived_from_a_hidden_one_is_hidden_too() {
        let text = "edition = 2
            [spaces.orders]
            owner = 'alice'
            fields.site = { type = 'text', fixed = true }
            fields.net = { type = 'integer', fixed = true }
            fields.tax = { type = 'integer', computed = 'net * 2' }
            fields.gross = { type = 'integer', computed = 'tax + 1' }
            totals.billed = { sum = 'bills.amount', by = 'order' }
            [spaces.bills]
            owner = 'alice'
            fields.order = { refers_to = 'orders', fixed = true }
            fields.amount = { type = 'integer', fixed = true }
            fields.site = { type = 'text', computed = 'order.site' }
            fields.cap = { type = 'integer', computed = 'order.gross' }
            fields.before = { type = 'integer', computed = 'order.billed' }";
        let rulebook = ActiveRulebook::parse(text).unwrap();

        for (hidden, space, visible) in [
            ("orders.net", "orders", "site"),
            ("orders.tax", "orders", "site net"),
            ("orders.net", "bills", "order amount site before"),
            ("bills.amount", "bills", "order site cap"),
        ] {
            let grant = toml::from_str(&format!("read = ['*']\nhide = ['{hidden}']")).unwrap();
            let view = View::new(&grant, Right::Read, &rulebook, space).unwrap();
            let names = Vec::from_iter(view.fields().map(|field| field.name.as_str()));
            assert_eq!(names.join(" "), visible, "{space} without {hidden}");
        }
    }
}
