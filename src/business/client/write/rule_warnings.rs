//! Finds rules that compile, but cannot mean what they seem to mean.
//!
//! A misspelt signer can never sign, and a rule sees only a hash in the place of a hidden name.
//! Correcting a rule takes a vote, so clients warn before they sign one. They do not refuse it,
//! because a rule may name a client that will be added later.

use bytes::Bytes;
use consortium_api::Signers;
use consortium_committee::Sizes;
use consortium_confidential::{Names, PRIVATE};
use consortium_records::{Operation, Query};
use consortium_rules::RuleSet;
use consortium_rules::warnings::hidden_name;

use crate::{Api, AskError, Members, Shared, TrustRoot, printable};

impl Shared {
    /// Reports the warnings about the rules that `operation` sets, if it sets any.
    pub(crate) async fn warn_of_rules(&self, members: &Members, operation: &Operation) {
        let (prefix, stored, hides_names) = if let Operation::CreateSpaceWith(new) = operation {
            let names = new.confidential.as_ref().map(|space| space.names);
            (
                &new.prefix,
                new.rule_set.as_ref(),
                Some(names == Some(Names::Hidden)),
            )
        } else if let Operation::SetRules {
            prefix, rule_set, ..
        } = operation
        {
            (prefix, Some(rule_set), None)
        } else {
            return;
        };
        let Some(set) = stored.and_then(|bytes| RuleSet::from_any_bytes(bytes)) else {
            return;
        };

        let found = members.rule_warnings(&set, prefix, hides_names, &self.rules);
        for warning in found.await {
            self.warn(&warning);
        }
    }
}

impl Members {
    /// Returns the warnings about `set` in the space at `prefix`. For a space that does not exist
    /// yet, `hides_names` says whether it will hide the names of its keys.
    pub async fn rule_warnings(
        &self,
        set: &RuleSet,
        prefix: &[u8],
        hides_names: Option<bool>,
        trust: &TrustRoot,
    ) -> Vec<String> {
        let signers = self.unknown_signers(set).await;
        let names = self.hidden_names(set, prefix, hides_names, trust).await;

        let unchecked = |error| vec![format!("the rules could not be checked: {error}")];
        let all = [signers, names]
            .into_iter()
            .flat_map(|found| found.unwrap_or_else(unchecked));
        let space = String::from_utf8_lossy(prefix);
        all.map(|warning| printable(&format!("space {space}: {warning}")))
            .collect()
    }

    #[crate::compiled_once]
    async fn unknown_signers(&self, set: &RuleSet) -> Result<Vec<String>, AskError> {
        let is_key = |name: &str| hex::decode_to_slice(name, &mut [0; 32]).is_ok();
        let mut named = Vec::new();
        for (rule, names) in set.signers() {
            named.extend(
                names
                    .into_iter()
                    .filter(|name| !is_key(name))
                    .map(|name| (rule.message(), name)),
            );
        }
        if named.is_empty() {
            return Ok(Vec::new());
        }

        let answers = self
            .ask_most(|api: Api, limit| async move { api.signers(limit).await })
            .await;
        // One faulty member must not be able to vouch for a name.
        let needed = Sizes::of(answers.len().max(1)).f + 1;
        if answers.iter().flatten().count() < needed {
            return Err(answers
                .into_iter()
                .find_map(Result::err)
                .unwrap_or(AskError::Silent));
        }

        named.retain(|(_, name)| {
            let has_name = |list: &&Signers| list.signers.iter().any(|signer| signer.name == *name);
            answers.iter().flatten().filter(has_name).count() < needed
        });

        let warning = |(message, name)| {
            format!(
                "rule \"{message}\" names the signer \"{name}\", but no member or client has that \
                 name now. Check its spelling and letter case"
            )
        };
        Ok(named.into_iter().map(warning).collect())
    }

    #[crate::compiled_once]
    async fn hidden_names(
        &self,
        set: &RuleSet,
        prefix: &[u8],
        hides_names: Option<bool>,
        trust: &TrustRoot,
    ) -> Result<Vec<String>, AskError> {
        // Without a prefix for `key`, `get(key)` counts as no read. It works with a hidden name.
        let reads = set.reads(b"");
        let mut warnings = Vec::new();
        for (index, rule) in set.rules().iter().enumerate() {
            let mut starts = Vec::from_iter(rule.uses_key_name().then_some(prefix));
            starts.extend(
                reads
                    .iter()
                    .filter(|read| read.rule == index)
                    .map(|read| &read.prefix[..]),
            );

            for start in starts {
                let is_hidden = match hides_names {
                    _ if !start.starts_with(prefix) => {
                        self.hides_names(parent(start), trust).await?
                    }
                    Some(known) => known,
                    None => self.hides_names(prefix, trust).await?,
                };
                if is_hidden {
                    warnings.push(hidden_name(rule));
                    break;
                }
            }
        }

        Ok(warnings)
    }

    async fn hides_names(&self, key: &[u8], trust: &TrustRoot) -> Result<bool, AskError> {
        if !key.starts_with(PRIVATE.as_bytes()) {
            return Ok(false);
        }

        let query = Query::confidential(Bytes::copy_from_slice(key));
        let space = self.query(query, trust).await?.answer.confidential;
        Ok(space.is_some_and(|space| space.names == Names::Hidden))
    }
}

/// Returns `key` up to its last slash, so that a lookup leaves out the name.
fn parent(key: &[u8]) -> &[u8] {
    let slash = key.iter().rposition(|byte| *byte == b'/');
    &key[..slash.map_or(0, |at| at + 1)]
}
