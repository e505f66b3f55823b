//! Reads the arguments of the calls that write.

use consortium_client::Bytes;
use consortium_client::application::kv;
use consortium_client::application::records::{
    FieldSet, Keep, NewSpace, Operation, Proposal, Rules, Transaction, Who,
};
use consortium_client::confidential::{Change, Names};
use consortium_client::crypto::Digest;
use consortium_rules::{Revision, RuleSet};

use super::encode;
use crate::arguments::{Argument, Arguments};
use crate::error::Error;
use crate::value::Value;

/// How long a proposal stays open by default, which is a week as on the command line.
const PROPOSAL_SECONDS: u32 = 7 * 86_400;

/// The kind of a write, with its arguments.
pub(crate) enum Action {
    Write(Bytes, Bytes),
    Set(FieldSet),
    Delete(Bytes),
    Forget(Bytes),
    Transact(Transaction),
    /// Another operation, whose values are plain.
    Operation(Bytes),
    /// An operation whose values are as the ledger will store them.
    Submit(Bytes),
    Propose(Box<Proposal>),
    Accept {
        agreement: Digest,
        allows_update: bool,
    },
    /// Replaces whatever rules the space has now.
    ReplaceRules {
        prefix: Bytes,
        rule_set: Bytes,
    },
    CreateConfidential(Box<NewSpace>, Vec<Who>, Names),
    ChangeReaders(Bytes, Change),
}

impl Action {
    /// Reads the arguments of `method`, or returns `None` if that is not a write.
    pub(crate) fn parse(method: &str, given: &mut Arguments) -> Result<Option<Self>, Error> {
        Ok(Some(match method {
            "write" => Self::Write(given.required("key")?, given.required("value")?),
            "set" => set(given)?,
            "delete" => Self::Delete(given.required("key")?),
            "forget" => Self::Forget(given.required("key")?),
            "cas" => compare_and_set(given)?,
            "transact" => Self::Transact(given.transaction()?),
            "submit" => Self::Submit(given.required("operation")?),
            "create_space" => create_space(given)?,
            "set_rules" => set_rules(given)?,
            "change_readers" => change_readers(given)?,
            "propose" => propose(given)?,
            "accept" => Self::Accept {
                agreement: given.required("agreement")?,
                allows_update: given.or_default("allows_update")?,
            },
            "reject" => Self::of(&Operation::Reject(given.required("agreement")?))?,
            _ => return Ok(None),
        }))
    }

    /// Fails if the bytes of this write would differ in a retry, so that no id could protect it.
    pub(super) fn allow_id(&self) -> Result<(), Error> {
        if let Self::ReplaceRules { .. } = self {
            return Err(Error::invalid("with an id, give `replaces` too"));
        }
        if let Self::CreateConfidential(..) | Self::ChangeReaders(..) = self {
            return Err(Error::invalid(
                "this call takes no id, because it is safe to repeat without one",
            ));
        }
        Ok(())
    }

    fn of(operation: &Operation) -> Result<Self, Error> {
        encode(operation).map(Self::Operation)
    }
}

fn set(given: &mut Arguments) -> Result<Action, Error> {
    let key: Bytes = given.required("key")?;
    let mut set = FieldSet::new([key], given.required::<String>("fields")?);
    if let Some(expected) = given.optional::<String>("expected")? {
        set = set.only_if(expected);
    }
    Ok(Action::Set(set))
}

fn compare_and_set(given: &mut Arguments) -> Result<Action, Error> {
    let key: Bytes = given.required("key")?;
    let old: Option<Bytes> = given.optional("old")?;
    let new: Bytes = given.required("value")?;

    let operation = kv::Operation::CompareAndSet {
        key: &key,
        old: old.as_deref(),
        new: &new,
    };
    let bytes = operation.to_bytes().map_err(Error::invalid)?;
    Ok(Action::Operation(bytes.into()))
}

fn create_space(given: &mut Arguments) -> Result<Action, Error> {
    let rules = Rules {
        writers: given.required::<Vec<Who>>("writers")?.into_iter().collect(),
        mode: given.or_default("mode")?,
        keep: Keep {
            versions: given.or_default("keep_versions")?,
            seconds: given.or_default("keep_seconds")?,
        },
        is_forgettable: given.or_default("forgettable")?,
    };
    let mut space = NewSpace::new(given.required::<Bytes>("prefix")?, rules);
    let rule_set = given.optional::<RuleSet>("rules")?;
    space.rule_set = rule_set.map(|set| set.to_bytes().into());

    let hides_keys = given.or_default("hide_keys")?;
    if let Some(readers) = given.optional("readers")? {
        let names = if hides_keys {
            Names::Hidden
        } else {
            Names::Visible
        };
        return Ok(Action::CreateConfidential(Box::new(space), readers, names));
    }
    if hides_keys {
        return Err(Error::invalid(
            "only a space with readers can hide its keys",
        ));
    }

    // Ledgers of older formats know only the short form.
    if space.rule_set.is_none() {
        return Action::of(&Operation::CreateSpace(space.prefix, space.rules));
    }
    Action::of(&Operation::CreateSpaceWith(Box::new(space)))
}

fn set_rules(given: &mut Arguments) -> Result<Action, Error> {
    let prefix = given.required("prefix")?;
    let rule_set = given.required::<RuleSet>("rules")?.to_bytes().into();
    let Some(replaces) = given.optional("replaces")? else {
        return Ok(Action::ReplaceRules { prefix, rule_set });
    };

    Action::of(&Operation::SetRules {
        prefix,
        replaces,
        rule_set,
    })
}

fn change_readers(given: &mut Arguments) -> Result<Action, Error> {
    let mut change = Change::default();
    for who in given.or_default::<Vec<Who>>("add")? {
        change = change.add(who);
    }
    for who in given.or_default::<Vec<Who>>("remove")? {
        change = change.remove(who);
    }
    if given.or_default("from_now")? {
        change = change.from_now();
    }
    if given.or_default("new_epoch")? {
        change = change.new_epoch();
    }
    Ok(Action::ChangeReaders(given.required("prefix")?, change))
}

fn propose(given: &mut Arguments) -> Result<Action, Error> {
    let parties = given.required::<Vec<Who>>("parties")?.into_iter().collect();
    let seconds = given.optional("seconds")?.unwrap_or(PROPOSAL_SECONDS);
    let mut proposal = Proposal::new(parties, seconds, given.transaction()?);
    if let Some(title) = given.optional::<String>("title")? {
        proposal = proposal.with_title(&title).map_err(Error::invalid)?;
    }
    Ok(Action::Propose(Box::new(proposal)))
}

impl Argument for RuleSet {
    fn from_value(value: Value) -> Result<Self, Error> {
        let Value::List(rules) = value else {
            return Err(Error::invalid("expected a list"));
        };

        let mut set = Self::new(Revision::NEWEST);
        for rule in rules {
            let (message, expression): (String, String) = Arguments::parse(rule, |given| {
                Ok((given.required("message")?, given.required("expression")?))
            })?;
            let added = set.add(&message, &expression);
            added.map_err(|error| Error::invalid(format!("rule \"{message}\": {error}")))?;
        }
        Ok(set)
    }
}
