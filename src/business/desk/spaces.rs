//! The rulebook in effect, with what the desk derives from it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};
use consortium_rulebook::{Field, Figure, Rulebook, Space};

use crate::access::rule_inputs::{Input, inputs_of};
use crate::config::ALL_SPACES;
use crate::problem::{Code, Problem};

/// The rulebook in effect. If the ledger has none, this has no spaces, and `parsed` is `None`.
#[derive(Default)]
pub(crate) struct ActiveRulebook {
    pub(crate) parsed: Option<Rulebook>,
    pub(crate) text: Bytes,
    /// For each space, what its rules look at.
    inputs: BTreeMap<String, BTreeSet<Input>>,
    /// For each `SPACE.FIELD`, the fields that are derived from it, in the same form.
    derived: BTreeMap<String, Vec<String>>,
    /// The spaces that have figures, each with a further field for every column of those.
    with_figures: BTreeMap<String, Space>,
}

impl ActiveRulebook {
    pub(crate) fn parse(text: impl Into<Bytes>) -> Result<Self, Problem> {
        let text: Bytes = text.into();
        let rulebook = Rulebook::parse(&String::from_utf8_lossy(&text)).map_err(|error| {
            Code::Unavailable.because(format!(
                "this release cannot read the rulebook, so upgrade the desk: {error}"
            ))
        })?;

        let spaces = rulebook.spaces().iter();
        let inputs = spaces.map(|space| (space.name.clone(), inputs_of(&rulebook, space)));

        let path = |(space, field): (&str, &str)| format!("{space}.{field}");
        let mut derived = BTreeMap::new();
        for space in rulebook.spaces() {
            for field in &space.fields {
                let fields = rulebook.derived_from(&space.name, &field.name);
                let paths = fields.into_iter().map(path).collect();
                derived.insert(path((&space.name, &field.name)), paths);
            }
        }

        let mut with_figures = BTreeMap::new();
        for space in rulebook
            .spaces()
            .iter()
            .filter(|space| !space.figures.is_empty())
        {
            let mut wider = space.clone();
            wider
                .fields
                .extend(space.figures.iter().flat_map(Figure::columns));
            with_figures.insert(space.name.clone(), wider);
        }

        Ok(Self {
            derived,
            with_figures,
            inputs: inputs.collect(),
            parsed: Some(rulebook),
            text,
        })
    }

    pub(crate) fn spaces(&self) -> &[Space] {
        self.parsed.as_ref().map_or(&[], Rulebook::spaces)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &String> {
        self.parsed.iter().flat_map(Rulebook::members)
    }

    pub(crate) fn has_partners(&self) -> bool {
        self.parsed.as_ref().is_some_and(Rulebook::has_partners)
    }

    pub(crate) fn can_name(&self, field: &Field, company: &str) -> bool {
        let rulebook = self.parsed.as_ref();
        rulebook.is_some_and(|rulebook| rulebook.can_name(field, company))
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Space> {
        self.spaces().iter().find(|space| space.name == name)
    }

    /// Returns the space `name` as a list with figures shows it, if it has any.
    pub(crate) fn with_figures(&self, name: &str) -> Option<&Space> {
        self.with_figures.get(name)
    }

    pub(crate) fn space_of(&self, key: &[u8]) -> Option<&Space> {
        self.parsed.as_ref()?.space_of(key)
    }

    /// Returns the name that decides the rights for `key`.
    pub(crate) fn name_for(&self, key: &[u8]) -> &str {
        self.space_of(key).map_or(ALL_SPACES, |space| &space.name)
    }

    pub(crate) fn inputs_of(&self, name: &str) -> impl Iterator<Item = &Input> {
        self.inputs.get(name).into_iter().flatten()
    }

    pub(crate) fn derived_from(&self, path: &str) -> &[String] {
        self.derived.get(path).map_or(&[], Vec::as_slice)
    }

    /// Returns a digest of all that the rows of `space` depend on. A record's private fields and
    /// rules are those of the rulebook under which it was written, so later ones do not matter.
    pub(crate) fn fingerprint(&self, space: &Space) -> Digest {
        // If the members cannot check the types, the desk does, so it needs the members' names.
        let members = (!space.is_enforced()).then(|| Vec::from_iter(self.members()));
        let storage = (
            &space.prefix,
            &space.settings,
            &space.readers,
            space.hides_keys,
        );
        let text = format!("{storage:?} {:?} {:?} {members:?}", space.fields, space.key);
        sha256(&[text.as_bytes()])
    }

    /// Returns `key` without the prefix of its space.
    pub(crate) fn short_key(&self, key: &[u8]) -> String {
        self.space_of(key)
            .map_or_else(|| text_of(key), |space| short_key(space, key))
    }

    /// Adds the space and the key of a record to `problem`.
    pub(crate) fn locate(&self, mut problem: Problem, key: &[u8]) -> Problem {
        if let Some(space) = self.space_of(key) {
            problem.place.space = Some(space.name.clone());
            problem.place.key = Some(short_key(space, key));
        }
        problem
    }
}

/// Returns the prefix of the keys that are both in `space` and under `prefix`, if there are any.
pub(crate) fn overlap(space: &Space, prefix: &Bytes) -> Option<Bytes> {
    let overlaps = space.prefix.starts_with(prefix) || prefix.starts_with(&space.prefix);
    overlaps.then(|| prefix.max(&space.prefix).clone())
}

/// Returns whether `key` begins with one of the `prefixes`, which must not overlap.
pub(crate) fn is_under(prefixes: &BTreeSet<Bytes>, key: &Bytes) -> bool {
    let nearest = prefixes.range::<Bytes, _>(..=key).next_back();
    nearest.is_some_and(|prefix| key.starts_with(prefix))
}

pub(crate) fn whole_key(space: &Space, key: &str) -> Bytes {
    [&space.prefix, key.as_bytes()].concat().into()
}

/// Returns whether `key` is only the prefix of `space`, so that the client derives the rest.
pub(crate) fn is_keyless(space: &Space, key: &[u8]) -> bool {
    space.prefix == key && space.key.is_some() && space.has_derived_fields()
}

pub(crate) fn short_key(space: &Space, key: &[u8]) -> String {
    text_of(key.strip_prefix(&space.prefix[..]).unwrap_or(key))
}

/// Returns `bytes` as text. If they are not UTF-8, they are escaped, so that none is lost.
pub(crate) fn text_of(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.escape_ascii().to_string(),
    }
}
