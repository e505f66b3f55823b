//! Answers the paginated queries of `records` from certified states.
//!
//! A page is decoded from its own proof, so the two always agree.

use bytes::Bytes;
use consortium_api::{RecordsQuery, Refusal, Scopes};
use consortium_application::Service;
use consortium_node::services::{Member, Page, Queries, State};
use consortium_records::{
    Agreement, Answer, LIMIT_MAX, Next, Query, Range, Space, catalog, check_answer, first_key,
};

use crate::RecordsServices;
use crate::closed::{self, Dropped};
use crate::served_books::ServedBooks;

impl Queries for RecordsServices {
    fn page(&self, member: Member<'_>, asked: &RecordsQuery) -> Result<Page, Refusal> {
        if asked.name == "book" {
            return closed::book(member, &self.books, asked);
        }

        let query = Query::from_parameters(asked.name, asked.parameters.clone())?;
        let state = member.certified_state(asked.state)?;
        let height = state.certified.header.height;
        if let Some(named) = query.height().filter(|named| *named > height.0) {
            let reason =
                format!("height {named} is above this member's newest certified height, {height}");
            return Err(Refusal::Invalid { reason });
        }

        let (answer, proof) = read(member, &self.books, &state, &query, asked.scopes.as_deref())?;
        Ok(Page {
            state,
            items: answer.to_json(&query),
            proof: asked.is_certified.then(|| proof.to_vec()),
            has_next: answer.next.is_some(),
        })
    }

    fn prove(&self, member: Member<'_>, state: &State, query: &[u8]) -> Result<Bytes, Refusal> {
        let query = Query::from_bytes(query).map_err(closed::malformed)?;
        prove(member, &self.books, state, &query)
    }
}

fn prove(
    member: Member<'_>,
    books: &ServedBooks,
    state: &State,
    query: &Query,
) -> Result<Bytes, Refusal> {
    let request = query.to_bytes().map_err(failed)?;
    let dropped = first_key(query).and_then(|key| Dropped::at(member, books, &*state.reader, key));
    let proof = match dropped {
        Some(dropped) => dropped.prove(query)?,
        None => state.reader.query(&request)?,
    };
    Ok(proof.into())
}

/// Runs `query`, and returns its answer with its proof.
fn run(
    member: Member<'_>,
    books: &ServedBooks,
    state: &State,
    query: &Query,
) -> Result<(Answer, Bytes), Refusal> {
    let proof = prove(member, books, state, query)?;
    let checked = check_answer(&state.certified.header.state.unwrap_or_default(), &proof);
    let (_, answer) = checked.map_err(failed)?;
    Ok((answer, proof))
}

/// Returns the first page of `query` in the newest certified state, for the member's own use.
pub(super) fn newest_answer(
    member: Member<'_>,
    books: &ServedBooks,
    query: &Query,
) -> Option<Answer> {
    if !member.application().offers(Service::Queries) {
        return None;
    }
    let state = member.certified_state(None).ok()?;
    let (answer, _) = run(member, books, &state, query).ok()?;
    Some(answer)
}

fn failed(why: impl ToString) -> Refusal {
    let reason = why.to_string();
    Refusal::Failed { reason }
}

/// Returns up to `limit` results of a `query` for spaces or agreements that `scopes` may see. It
/// reads past the hidden ones, so that the start of the next page does not name one of them. Even
/// the id of an agreement would let the caller test guesses of its terms.
fn visible(
    member: Member<'_>,
    books: &ServedBooks,
    state: &State,
    query: &Query,
    limit: u16,
    scopes: &Scopes,
) -> Result<Answer, Refusal> {
    let mut page = Answer::default();
    let limit = usize::from(limit);
    let mut next = Some(query.clone().limited(LIMIT_MAX));
    while let Some(query) = next {
        let (mut answer, _) = run(member, books, state, &query)?;
        next = query.after(&answer);

        for space in answer
            .spaces
            .into_iter()
            .filter(|space| sees_space(scopes, space))
        {
            if page.spaces.len() == limit {
                page.next = Some(Next::Key(space.prefix));
                return Ok(page);
            }
            page.spaces.push(space);
        }

        // Agreements can be large, so a page takes them from only one proof, whose size is bounded.
        let is_full = !page.agreements.is_empty();
        answer
            .agreements
            .retain(|agreement| is_visible(state, agreement, scopes));
        for agreement in answer.agreements {
            if let Query::Agreements { member, .. } = &query
                && (is_full || page.agreements.len() == limit)
            {
                page.next = Some(Next::Key(agreement.position_in_list(member)));
                return Ok(page);
            }
            page.agreements.push(agreement);
        }
    }

    Ok(page)
}

/// Returns whether `scopes` may read the keys of `agreement`, which a placeholder does not name.
fn is_visible(state: &State, agreement: &Agreement, scopes: &Scopes) -> bool {
    if !agreement.lacks_update() {
        return sees_agreement(scopes, agreement);
    }
    sees_agreement(
        scopes,
        &catalog::with_update(&*state.reader, agreement.clone()),
    )
}

/// Returns whether `scopes` may see `space`. A writer sees every space that is forgettable or has
/// private fields, because it would otherwise put secrets into blocks.
fn sees_space(scopes: &Scopes, space: &Space) -> bool {
    let has_secrets = space.rules.is_forgettable || space.rules.has_private_fields();
    scopes.reads_some_of(&space.prefix) || (scopes.writes() && has_secrets)
}

/// Returns whether `scopes` may read every key that `agreement` names. If the agreement has an
/// update, that must have been read.
fn sees_agreement(scopes: &Scopes, agreement: &Agreement) -> bool {
    let transaction = agreement.outline().into_owned().without_title();
    let transaction = transaction.without_people();
    transaction.keys().all(|key| scopes.reads(key))
}

/// Reads one page from a state, for a caller with `scopes` if it may not read everything. Also
/// returns its proof.
fn read(
    member: Member<'_>,
    books: &ServedBooks,
    state: &State,
    query: &Query,
    scopes: Option<&Scopes>,
) -> Result<(Answer, Bytes), Refusal> {
    let (mut answer, proof) = match (query, scopes) {
        (Query::Spaces(Range { limit, .. }) | Query::Agreements { limit, .. }, Some(scopes)) => (
            visible(member, books, state, query, *limit, scopes)?,
            Bytes::new(),
        ),
        _ => run(member, books, state, query)?,
    };
    if let Some(scopes) = scopes {
        answer
            .agreements
            .retain(|agreement| is_visible(state, agreement, scopes));
    }
    Ok((answer, proof))
}
