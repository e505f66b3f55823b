//! Finds out whose fault it is that the key of a delivery does not open a private field.

use consortium_client::AskError;
use consortium_records::{Query, company_readers_prefix};

use crate::Plan;

/// Returns whether the key is a named client that its company has not declared as a reader. Only
/// that company can cause or change this.
pub(crate) async fn is_undeclared(plan: &Plan<'_>) -> Result<bool, AskError> {
    let Some(secret) = &plan.reader else {
        return Ok(false);
    };
    let key = secret.public();

    // A minority of members that lie cannot change the company.
    let answers = plan.members.ask_most(|api, limit| async move {
        let list = api.signers(limit).await?;
        let client = list.entry_of(&key).filter(|entry| entry.client.is_some());
        Ok(client.map(|entry| entry.member.clone()))
    });
    let companies = Vec::from_iter(answers.await.into_iter().flatten());
    let votes = |company: &&Option<String>| {
        let same = companies.iter().filter(|other| other == company);
        same.count()
    };
    let Some(company) = companies.iter().max_by_key(votes).ok_or(AskError::Silent)? else {
        return Ok(false);
    };

    let prefix = company_readers_prefix(company);
    let query = Query::confidential(prefix.clone());
    let page = plan.members.query(query, plan.trust).await?;
    let list = page.answer.confidential;
    let list = list.filter(|list| list.prefix == prefix && !list.is_removed);
    Ok(list.is_none_or(|list| !list.readers.contains_key(&key)))
}
