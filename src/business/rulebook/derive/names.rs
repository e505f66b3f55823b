//! Replaces the short names in a rulebook with what they stand for in the language of rules.
//!
//! `gross` becomes `new.gross`, `order.payer` becomes a lookup of the order, and a total becomes a
//! lookup of its key. Approvers compare the results, so the generated text must not change.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::ops::Range;

use consortium_rules::LARGE_RULES_BYTES_MAX;
use consortium_rules::unstable::{FreeName, free_names, selector_at};

use super::SpaceTotal;
use super::cells::{Period, Selection};
use crate::compile::{list, literal, target};
use crate::field::Field;
use crate::figures::Figure;
use crate::space::Space;

/// The names that a rule has without declaring them.
const BUILT_IN: [&str; 9] = [
    "key", "old", "new", "now", "today", "height", "signers", "changes", "written",
];
/// The functions whose results do not follow from their arguments.
const LOOKUPS: [&str; 4] = ["get", "after", "written", "signed"];

/// The most references in one path. Each is a lookup for every member.
const REFERENCES_MAX: usize = 4;
/// The most totals inside each other's indexes, which bounds the recursion.
const NESTED_CELLS_MAX: usize = 4;

/// The possible meanings of the short names in one rulebook.
#[derive(Clone, Copy)]
pub(crate) struct Names<'a> {
    pub(crate) spaces: &'a [Space],
    /// The time zone, as `date` takes it.
    pub(crate) zone: &'a str,
}

/// The kind of expression that is being expanded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose<'a> {
    /// A rule, which sees the totals after the transaction.
    Rule,
    /// The formula of a field or an action, which sees the totals before the transaction.
    Formula,
    /// A rule that is checked for the record which this expression names, such as `new.order`.
    RuleOf(&'a str),
}

/// An expression in the plain language of rules.
#[derive(Default)]
pub(crate) struct Expanded {
    pub(crate) text: String,
    /// The fields and totals that it names, including the references that it follows.
    pub(crate) inputs: BTreeSet<Input>,
    /// The built-in names and the lookups that its author has used.
    pub(crate) built_in: BTreeSet<String>,
}

/// A field or total that an expression uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Input {
    /// The references that lead to its record. There are none if that is the record itself.
    pub(crate) via: Vec<String>,
    /// The name of its space.
    pub(crate) space: String,
    pub(crate) name: String,
    pub(crate) is_total: bool,
}

/// What the start of a path stands for.
enum Meaning<'a> {
    Text(String),
    /// A total of the record `name`, as the function `lookup` sees it.
    Total {
        declared: &'a SpaceTotal,
        lookup: &'static str,
        name: String,
    },
    /// A formula over the totals of a record, which the function `lookup` reads.
    Figure {
        figure: &'a Figure,
        lookup: &'static str,
        place: Place<'a>,
    },
}

/// An expression whose names are being replaced, from left to right.
struct Expansion<'a, 's> {
    names: Names<'a>,
    source: &'s str,
    space: &'a Space,
    purpose: Purpose<'s>,
    waiting: Peekable<std::vec::IntoIter<FreeName<'s>>>,
    found: Expanded,
}

impl Expansion<'_, '_> {
    /// Expands a part of the source, which is inside the indexes of `depth` totals.
    fn part(&mut self, part: Range<usize>, depth: usize) -> Result<String, String> {
        let mut expanded = String::new();
        let mut copied = part.start;
        while let Some(name) = self.waiting.next_if(|name| name.offset() < part.end) {
            let (range, text) = match name {
                FreeName::Call {
                    function: "date",
                    end,
                    has_several_arguments: false,
                } => (end..end, format!(", {}", literal(self.names.zone))),
                FreeName::Call { function, .. } => {
                    if LOOKUPS.contains(&function) {
                        self.found.built_in.insert(format!("{function}()"));
                    }
                    continue;
                }
                FreeName::Path { start, words } => {
                    let (text, end) = self.path(&words, depth)?;
                    (start..end, text)
                }
            };

            expanded += &self.source[copied..range.start];
            expanded += &text;
            copied = range.end;
            if expanded.len() > LARGE_RULES_BYTES_MAX {
                return Err("with its short names replaced, this has over 16,384 bytes".into());
            }
        }

        expanded += &self.source[copied..part.end];
        Ok(expanded)
    }

    /// Returns the expression for the start of a path, and the end of the text that it replaces.
    fn path(&mut self, words: &[(&str, usize)], depth: usize) -> Result<(String, usize), String> {
        let texts = Vec::from_iter(words.iter().map(|(word, _)| *word));
        let found = &mut self.found;
        let (meaning, count) = self.names.path(&texts, self.space, self.purpose, found)?;

        let end = words[count - 1].1;
        match meaning {
            Meaning::Text(text) => Ok((text, end)),
            Meaning::Total {
                declared,
                lookup,
                name,
            } => {
                let (selection, end) = match declared.total.cells() {
                    Some(_) => self.selection(end, depth)?,
                    None => (Selection::default(), end),
                };
                Ok((selection.read(declared, lookup, &name)?, end))
            }
            Meaning::Figure {
                figure,
                lookup,
                place,
            } => {
                let (selection, end) = self.selection(end, depth)?;
                selection.check_figure(figure)?;
                let text = figure.substitute(|name| match place.space.total(name) {
                    Some(declared) => {
                        selection
                            .of_input(declared)
                            .read(declared, lookup, &place.name)
                    }
                    None => Ok(format!("{}.{name}", place.value)),
                });
                Ok((text?, end))
            }
        }
    }

    /// Reads the indexes and the month that follow a total at `start`, and returns where they end.
    fn selection(&mut self, start: usize, depth: usize) -> Result<(Selection, usize), String> {
        let mut selection = Selection::default();
        let mut end = start;
        while selection.period == Period::All
            && let Some(selector) = selector_at(self.source, end)
            && matches!(selector.method, None | Some("inMonth" | "upToMonth"))
        {
            if depth == NESTED_CELLS_MAX {
                return Err("too many totals are inside each other's indexes".into());
            }

            end = selector.argument.end + 1;
            let argument = self.part(selector.argument, depth + 1)?;
            match selector.method {
                None => selection.values.push(argument),
                Some("inMonth") => selection.period = Period::InMonth(argument),
                Some(_) => selection.period = Period::UpToMonth(argument),
            }
        }
        Ok((selection, end))
    }
}

/// A record that a path has reached.
struct Place<'a> {
    space: &'a Space,
    /// The expression for its value.
    value: String,
    /// The expression for its key without the prefix.
    name: String,
}

impl<'a> Place<'a> {
    /// Returns the record of `space` with this `name`, as the function `lookup` sees it.
    fn named(space: &'a Space, name: &str, lookup: &str) -> Self {
        Self {
            space,
            value: format!("{lookup}({})", whole_key(space, name)),
            name: name.into(),
        }
    }
}

/// Returns the totals and fields that `figure` uses in the record to which `via` leads.
fn inputs_of(figure: &Figure, space: &Space, via: &[String]) -> Vec<Input> {
    let input = |name: &String| Input {
        via: via.to_vec(),
        space: space.name.clone(),
        name: name.clone(),
        is_total: figure.totals.contains(name),
    };
    figure.totals.union(&figure.fields).map(input).collect()
}

fn whole_key(space: &Space, name: &str) -> String {
    let prefix = literal(&String::from_utf8_lossy(&space.prefix));
    format!("{prefix} + {name}")
}

impl<'a> Names<'a> {
    pub(crate) fn space(self, name: &str) -> &'a Space {
        let found = self.spaces.iter().find(|space| space.name == name);
        found.expect("the reader must have checked the names of spaces")
    }

    pub(crate) fn total(self, input: &Input) -> Option<&'a SpaceTotal> {
        let mut totals = self.space(&input.space).totals.iter();
        totals.find(|total| total.name == input.name)
    }

    pub(crate) fn today(self) -> String {
        format!("date(now, {})", literal(self.zone))
    }

    /// Expands `source`, which is about a record of `space`, or returns what is wrong with it.
    pub(crate) fn expand(
        self,
        source: &str,
        space: &'a Space,
        purpose: Purpose<'_>,
    ) -> Result<Expanded, String> {
        let free = free_names(source).map_err(|error| error.message)?;
        let mut expansion = Expansion {
            names: self,
            source,
            space,
            purpose,
            waiting: free.into_iter().peekable(),
            found: Expanded::default(),
        };

        let text = expansion.part(0..source.len(), 0)?;
        Ok(Expanded {
            text,
            ..expansion.found
        })
    }

    /// Returns the meaning of the start of a path, and the number of `words` that it has.
    fn path(
        self,
        words: &[&str],
        space: &'a Space,
        purpose: Purpose<'_>,
        found: &mut Expanded,
    ) -> Result<(Meaning<'a>, usize), String> {
        let first = words[0];
        let mut place = match purpose {
            Purpose::RuleOf(name) => Place::named(space, name, "after"),
            Purpose::Rule | Purpose::Formula => Place {
                space,
                value: "new".into(),
                name: format!(
                    "key.substring({})",
                    String::from_utf8_lossy(&space.prefix).chars().count()
                ),
            },
        };

        // A formula cannot use the built-in names, so there they can only mean fields.
        let is_declared = space.field(first).is_some() || space.figure(first).is_some();
        if is_declared && (purpose == Purpose::Formula || !BUILT_IN.contains(&first)) {
            return self.follow(place, words, purpose, found);
        }
        if let Some(companies) = space.company_groups.get(first) {
            return Ok((Meaning::Text(list(companies)), 1));
        }
        if !BUILT_IN.contains(&first) {
            return Err(space.no_such_field(first));
        }
        if is_declared && !matches!(first, "old" | "new") {
            return Err(format!(
                "{first} is also a built-in name: write new.{first}"
            ));
        }

        found.built_in.insert(first.into());
        match (first, purpose) {
            ("today", _) => return Ok((Meaning::Text(self.today()), 1)),
            ("written", Purpose::Formula) => return Ok((Meaning::Text("written(key)".into()), 1)),
            ("key", Purpose::RuleOf(name)) => {
                return Ok((Meaning::Text(format!("({})", whole_key(space, name))), 1));
            }
            ("old", _) => place.value = "old".into(),
            ("new", _) => {}
            _ => return Ok((Meaning::Text(first.into()), 1)),
        }

        let (meaning, count) = self.follow(place, &words[1..], purpose, found)?;
        Ok((meaning, count + 1))
    }

    /// Selects `words` from `place` for as long as they are references.
    fn follow(
        self,
        mut place: Place<'a>,
        words: &[&str],
        purpose: Purpose<'_>,
        found: &mut Expanded,
    ) -> Result<(Meaning<'a>, usize), String> {
        let is_old = place.value == "old";
        let records = if is_old { "get" } else { "after" };
        let totals = if purpose == Purpose::Formula {
            "get"
        } else {
            records
        };

        let mut via: Vec<String> = Vec::new();
        for (word, count) in words.iter().zip(1..) {
            if let Some(figure) = place.space.formula_total(word) {
                found.inputs.extend(inputs_of(figure, place.space, &via));
                let meaning = Meaning::Figure {
                    figure,
                    lookup: totals,
                    place,
                };
                return Ok((meaning, count));
            }

            let total = place.space.total(word);
            let field = place.space.field(word);
            if total.is_none() && field.is_none() {
                return match *word {
                    // Older records can have fields that the rulebook no longer declares.
                    _ if via.is_empty() => Ok((Meaning::Text(place.value), 0)),
                    "written" => {
                        let key = whole_key(place.space, &place.name);
                        Ok((Meaning::Text(format!("written({key})")), count))
                    }
                    _ => Err(place.space.no_such_field(word)),
                };
            }

            found.inputs.insert(Input {
                via: via.clone(),
                space: place.space.name.clone(),
                name: (*word).into(),
                is_total: total.is_some(),
            });
            if let Some(declared) = total {
                let meaning = Meaning::Total {
                    declared,
                    lookup: totals,
                    name: place.name,
                };
                return Ok((meaning, count));
            }

            let value = format!("{}.{word}", place.value);
            let target = field.and_then(|field| self.target(field));
            let (Some(target), true) = (target, count < words.len()) else {
                return Ok((Meaning::Text(value), count));
            };
            if !target.is_enforced() {
                return Err(format!(
                    "the members cannot see the records of {}",
                    target.name
                ));
            }
            if via.len() == REFERENCES_MAX {
                return Err("a name can follow at most four references".into());
            }
            place = Place::named(target, &value, records);
            via.push((*word).into());
        }
        Ok((Meaning::Text(place.value), 0))
    }

    /// Returns the space that `field` refers to.
    pub(crate) fn target(self, field: &Field) -> Option<&'a Space> {
        target(self.spaces, &field.kind)
    }
}
