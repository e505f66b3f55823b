//! The requests that the check sends to the members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Encoding, Problem, ProblemCode};
use consortium_blocks::{Genesis, LedgerRules};
use consortium_committee::{Height, Sizes};
use consortium_confidential::Names;
use consortium_engine_client::unstable::{malformed, since};
use consortium_records::unstable::{Admission, DECLARATIONS};
use consortium_records::{
    Answer, LIMIT_MAX, Mode, Moment, Next, PRIVATE_FIELDS_MARK, Query, RULEBOOK_PARTIES, Range,
};
use futures_util::future::join_all;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};

use super::spaces::{Listed, PAGE_SPACES, Space, SpaceSource, Spaces, shared_bytes};
use super::{Check, SPACES_AGE};
use crate::private_prefix::{is_possible, is_private};
use crate::read::shared_queries::SharedQueries;
use crate::{Api, AskError, Members, Page, TrustRoot};

/// How long a write that has already timed out waits for the members' explanation.
const COMPLAINT_LIMIT: Duration = Duration::from_millis(300);
/// A request fails after this many broken connections. After a member restarts, the first attempts
/// may reuse dead connections to the old process.
const BREAKS_MAX: usize = 8;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long the first page is awaited beside the height. After that, it is read with retries.
const EARLY_LIMIT: Duration = Duration::from_secs(5);

/// The members, with their answers since `began_at`.
pub(super) struct MemberAnswers {
    pub(super) members: Members,
    rules: TrustRoot,
    /// The greatest height that the client had seen at `began_at`.
    known: Height,
    /// It is set if an operation will be signed on these answers, and shares its queries.
    for_signing: Option<SharedQueries>,
    /// Whether the ledger is known to have a block, although its height is not known yet.
    pub(super) is_not_empty: bool,
    began_at: Instant,
    expires_at: Instant,
    /// A failed request and its time. The operations that were waiting for it fail too, instead of
    /// timing out one after another.
    failure: Option<(Instant, AskError)>,
    /// The first page of the spaces, if it was read beside the height and has not been used yet.
    early: Option<Result<Page, AskError>>,
    names: BTreeMap<Bytes, Option<Names>>,
}

/// Makes single attempts to read the first page of a query.
struct PageReader {
    members: Members,
    rules: TrustRoot,
    known: Height,
    shared: Option<SharedQueries>,
}

impl PageReader {
    async fn read(&self, query: Query) -> Result<Page, AskError> {
        let Self {
            members,
            rules,
            known,
            shared,
        } = self;
        match shared {
            Some(shared) => shared.query_since(members, *known, query, rules).await,
            None => members.query_since(*known, query, rules).await,
        }
    }
}

impl MemberAnswers {
    pub(super) fn new(members: Members, rules: &TrustRoot, known: Height) -> Self {
        let began_at = Instant::now();
        Self {
            members,
            rules: rules.clone(),
            known,
            for_signing: None,
            is_not_empty: false,
            began_at,
            expires_at: began_at + SPACES_AGE,
            failure: None,
            early: None,
            names: BTreeMap::new(),
        }
    }

    pub(super) fn for_signing(mut self, queries: &SharedQueries) -> Self {
        self.for_signing = Some(queries.clone());
        self
    }

    /// Returns whether the answers are recent enough for `check`.
    pub(super) fn serves(&self, check: &Check) -> bool {
        let failed_at = self.failure.as_ref().map(|(at, _)| *at);
        check.expired_at < Some(self.began_at)
            && check.asked_at < failed_at.unwrap_or(self.expires_at)
    }

    /// Returns whether the answers may lack a change from before `check`.
    pub(super) fn predates(&self, check: &Check) -> bool {
        self.began_at < check.asked_at
    }

    /// Makes one attempt to read the first page of the spaces, before the height is known.
    pub(super) async fn read_early(&self) -> Result<Page, AskError> {
        let members = self.members.with_limit(self.early_limit()).into();
        self.reader(&members).read(spaces_from(Bytes::new())).await
    }

    fn reader(&self, members: &Members) -> PageReader {
        PageReader {
            members: members.clone(),
            rules: self.rules.clone(),
            known: self.known,
            shared: self.for_signing.clone(),
        }
    }

    pub(super) fn early_limit(&self) -> Duration {
        EARLY_LIMIT.min(self.members.limit() / 4)
    }

    /// Keeps the result of [`Self::read_early`], unless a read that knew the height `known` would
    /// have gone on asking. Returns whether it was kept.
    pub(super) fn adopt(&mut self, early: Result<Page, AskError>, known: Height) -> bool {
        let is_final = match &early {
            Ok(page) => self.rules.is_checked() || page.height >= known,
            Err(error) => error.is_proof_withheld(),
        };
        if is_final {
            self.known = known;
            self.expires_at = Instant::now() + SPACES_AGE;
            self.early = Some(early);
        }
        is_final
    }

    /// Returns the first page of the proved answer to `query`.
    async fn query(&mut self, query: Query) -> Result<Answer, AskError> {
        Ok(Box::pin(self.current_page(query)).await?.answer)
    }

    /// Like [`Self::query`], but answers nothing if the ledger is empty or lacks `records`.
    async fn answer_or_nothing(&mut self, query: Query) -> Result<Answer, AskError> {
        let may_be_empty =
            self.known == Height(0) && self.failure.is_none() && self.early.is_none();
        if may_be_empty && !self.is_not_empty && self.members.is_empty_ledger(&self.rules).await {
            return Ok(Answer::default());
        }

        let has_none = |problem: &Problem| {
            matches!(
                problem.code,
                ProblemCode::Invalid | ProblemCode::UnknownPath
            )
        };
        match self.query(query).await {
            // Without a genesis file, only the members can say that the application has no spaces.
            Err(AskError::Problem(problem))
                if self.rules.genesis().is_none() && has_none(&problem) =>
            {
                Ok(Answer::default())
            }
            answer => answer,
        }
    }

    /// Returns whether a rulebook of any edition is in effect.
    pub(super) async fn has_rulebook(&mut self) -> Result<bool, AskError> {
        let query = Query::Get(RULEBOOK_PARTIES.into(), None);
        Ok(!self.answer_or_nothing(query).await?.entries.is_empty())
    }

    /// Returns whether `key` has an entry, which may be that of its deletion. The key may be
    /// secret, so a request has only one byte more of it than it shares with a stored key.
    pub(super) async fn is_stored(&mut self, key: &[u8]) -> Result<bool, AskError> {
        let mut sent_bytes = 1;
        while let Some(start) = key.get(..sent_bytes) {
            // Unlike a listing, a diff from the beginning of time also has the deleted keys.
            let mut range = Range::of(Bytes::copy_from_slice(start));
            range.limit = 1;
            let mut answer = self
                .query(Query::Diff(range, Moment::Time(0), None))
                .await?;

            let nearest = match (answer.differences.pop(), answer.next) {
                (Some(difference), _) => difference.key,
                // The page has ended at a closed prefix.
                (None, Some(Next::Key(next))) => next,
                (None, Some(Next::Version(_)) | None) => break,
            };
            if nearest == key {
                return Ok(true);
            }
            sent_bytes = sent_bytes.max(shared_bytes(key, &nearest)) + 1;
        }
        Ok(false)
    }

    /// Returns what a rulebook declares or reserves.
    pub(super) async fn admission(&mut self) -> Result<Admission, AskError> {
        let mut admission = Admission::default();
        let mut next = Some(Query::List(Range::of(DECLARATIONS), None));
        while let Some(query) = next
            && admission.in_effect().is_none()
        {
            let answer = self.answer_or_nothing(query.clone()).await?;
            next = query.after(&answer);

            for entry in answer.entries {
                let value = entry.version.and_then(|version| version.value);
                let added = admission.add(&entry.key, &value.unwrap_or_default());
                added.map_err(|_| malformed("the declarations of the rulebook are invalid"))?;
            }
        }
        Ok(admission)
    }

    /// Returns the first page of `query`, which may have been read already.
    #[crate::compiled_once]
    async fn current_page(&mut self, query: Query) -> Result<Page, AskError> {
        if let Some(early) = self.early.take_if(|_| query == spaces_from(Bytes::new())) {
            return early;
        }

        let reader = self.reader(&self.members);
        self.retry(|| reader.read(query.clone())).await
    }

    /// Returns what one of the members reports about its own condition, for example that it has
    /// paused. That often explains why no quorum confirms a read.
    pub(super) async fn complaint(&self) -> Option<String> {
        let apis = self.members.current_apis();
        let statuses = join_all(apis.iter().map(|api| api.status(COMPLAINT_LIMIT))).await;
        statuses.into_iter().flatten().find_map(|status| {
            let name = status.member.name;
            Some(format!("{name} reports: {}", status.note?))
        })
    }

    /// Returns whether `space` shows or hides its names, or `None` if it is not confidential.
    pub(super) async fn names(&mut self, space: &Space) -> Result<Option<Names>, AskError> {
        if !is_private(&space.prefix) {
            return Ok(None);
        }
        if let Some(names) = self.names.get(&space.prefix) {
            return Ok(*names);
        }

        let answer = self
            .query(Query::confidential(space.prefix.clone()))
            .await?;
        let names = answer.confidential.map(|space| space.names);
        self.names.insert(space.prefix.clone(), names);
        Ok(names)
    }

    /// Returns the rules of the ledger, on whose format f + 1 members must agree.
    #[crate::compiled_once]
    pub(super) async fn ledger_rules(&mut self) -> Result<LedgerRules, AskError> {
        let members = self.members.clone();
        let faults = self.rules.faults();
        let known = self.known;
        let limit = members.limit();
        let question = |api: Api| async move {
            let status = since(known, || api.upgrade(limit), |status| status.height).await?;
            Ok(status.rules)
        };

        let is_same = |one: &LedgerRules, other: &LedgerRules| one.format() == other.format();
        let agreed = self.retry(|| members.agreed(faults, question, is_same));
        Box::pin(agreed).await?.pop().ok_or(AskError::Silent)
    }

    /// Repeats `request` while members restart, because the write that needs it would survive that.
    /// Waiting for a quorum delays no write either, because a write needs a quorum too.
    async fn retry<T, F>(&mut self, request: impl Fn() -> F) -> Result<T, AskError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        if let Some((_, error)) = &self.failure {
            return Err(error.clone());
        }

        let start = Instant::now();
        let mut breaks = 0;
        let mut unconfirmed = None;
        loop {
            // Each attempt has the whole time limit, so a repetition must be cut short.
            let answer = match &unconfirmed {
                None => request().await,
                Some(error) => {
                    let left = self.members.limit().saturating_sub(start.elapsed());
                    let answer = timeout(left, request()).await;
                    answer.unwrap_or_else(|_| Err(AskError::clone(error)))
                }
            };
            let error = match answer {
                Ok(answer) => {
                    // On a slow network, the answers would otherwise expire before they are used.
                    self.expires_at += start.elapsed();
                    return Ok(answer);
                }
                Err(error) => error,
            };

            let may_recover = match &error {
                AskError::Broken(_) => {
                    breaks += 1;
                    breaks < BREAKS_MAX
                }
                AskError::Problem(_) if error.is_not_current() => {
                    unconfirmed = Some(error.clone());
                    self.for_signing.is_some()
                }
                AskError::Problem(problem) if problem.passes() && !error.is_beyond_scopes() => true,
                AskError::Problem(_) => return Err(error),
                AskError::Silent | AskError::Malformed(_) => false,
            };
            if !may_recover || start.elapsed() + RETRY_PAUSE >= self.members.limit() {
                self.failure = Some((Instant::now(), error.clone()));
                return Err(error);
            }

            sleep(RETRY_PAUSE).await;
        }
    }
}

impl SpaceSource for MemberAnswers {
    async fn proved(&mut self, from: Bytes) -> Result<Listed, AskError> {
        let answer = self.answer_or_nothing(spaces_from(from)).await?;
        let spaces = answer.spaces.into_iter().map(|space| Space {
            has_private_fields: space.rules.has_private_fields(),
            prefix: space.prefix,
            is_forgettable: space.rules.is_forgettable,
            is_once: space.rules.mode == Mode::Once,
        });
        let next = match answer.next {
            Some(Next::Key(next)) => Some(next),
            Some(_) | None => None,
        };
        let spaces = spaces.collect();
        Ok(Listed { spaces, next })
    }

    async fn agreed(&mut self, prefix: Bytes, from: Bytes) -> Result<Listed, AskError> {
        let members = self.members.clone();
        let faults = self.rules.faults();
        let known = self.known;
        let question = |api| listed_by(api, &prefix, &from, known, members.limit());
        let agreed = self.retry(|| members.agreed(faults, question, Listed::eq));
        Ok(agreed.await?.into_iter().next().unwrap_or_default())
    }
}

impl Members {
    /// Returns the prefix of the forgettable space that contains `key`, at height `known` or later.
    pub(crate) async fn forgettable_prefix(
        &self,
        key: &[u8],
        known: Height,
        rules: &TrustRoot,
    ) -> Result<Option<Bytes>, AskError> {
        if !is_possible(rules.genesis()) {
            return Ok(None);
        }

        let mut spaces = Spaces::new(MemberAnswers::new(self.clone(), rules, known));
        let space = spaces.covering(key).await?;
        let forgettable = space.filter(|space| space.is_forgettable);
        Ok(forgettable.map(|space| space.prefix))
    }

    /// Returns whether the ledger is still empty, according to the members' status. No proof is
    /// requested, because a member would have to create a block for it.
    async fn is_empty_ledger(&self, rules: &TrustRoot) -> bool {
        let statuses = self.ask_all(|api, limit| async move { api.status(limit).await });
        let statuses = statuses.await;
        let listed = statuses.len();
        let heights: Vec<_> = statuses.into_iter().flatten().collect();
        // A quorum includes a correct member that has executed the first durable block. Fewer
        // members could lag or lie, and the caller would then write a forgettable value into a
        // block, where it stays forever.
        let needed = listed.clamp(1, rules.sizes().q);
        if heights.len() < needed || heights.iter().any(|status| status.tip.height > Height(0)) {
            return false;
        }

        if let Some(genesis) = rules.genesis() {
            let names = heights.iter().map(|status| status.member.name.as_str());
            return genesis.successor_of.is_none()
                && can_vouch_for_empty(genesis, listed, &names.collect());
        }

        // Without the founders' names, only the member can have its height confirmed by a quorum.
        let asked = self.ask(|api, limit| async move {
            let confirmed = api.upgrade(limit).await?;
            let genesis: serde_json::Value = api.get("/v1/genesis", limit).await?;
            Ok(confirmed.height == Height(0) && genesis["successor_of"].is_null())
        });
        asked.await.unwrap_or(false)
    }
}

/// Returns whether the members called `names` suffice to say that the ledger is empty, for a client
/// with `listed` addresses. They must include a quorum of the founders, because a newcomer starts
/// at height 0 on any ledger. A sole founder needs a witness if there is one, as in a current read.
pub(super) fn can_vouch_for_empty(
    genesis: &Genesis,
    listed: usize,
    names: &BTreeSet<&str>,
) -> bool {
    let founders = genesis.founders.iter();
    let answered = founders.filter(|founder| names.contains(founder.name.as_str()));
    let quorum = Sizes::of(genesis.founders.len()).q;
    answered.count() >= quorum && names.len() >= listed.min(2)
}

#[derive(Deserialize)]
struct SpacesPage {
    height: Height,
    spaces: Vec<ListedSpace>,
    next: Option<String>,
    #[serde(default)]
    next_encoding: Encoding,
}

#[derive(Deserialize)]
struct ListedSpace {
    prefix: String,
    encoding: Encoding,
    mode: Mode,
    forgettable: bool,
    #[serde(default)]
    writers: Vec<String>,
}

impl ListedSpace {
    fn has_private_fields(&self) -> bool {
        self.writers.iter().any(|who| who == PRIVATE_FIELDS_MARK)
    }
}

/// Returns a page of the spaces that one member lists as forgettable or as having private fields.
/// Other spaces are left out, because members list different ones for tokens of different scopes.
#[crate::compiled_once]
async fn listed_by(
    api: Api,
    prefix: &[u8],
    from: &Bytes,
    known: Height,
    limit: Duration,
) -> Result<Listed, AskError> {
    let bytes = |encoding: Encoding, text: &str| {
        let read = encoding.read(text).map(Bytes::from);
        read.ok_or_else(|| malformed("a space has an invalid prefix"))
    };

    let prefix = hex::encode(prefix);
    let path = format!("/v1/spaces?encoding=hex&limit={LIMIT_MAX}&prefix={prefix}");
    let mut start = from.clone();
    let mut spaces = Vec::new();
    loop {
        let path = format!("{path}&from={}", hex::encode(&start));
        let page = since(
            known,
            || api.get(&path, limit),
            |page: &SpacesPage| page.height,
        )
        .await?;
        let needs_care = |space: &&ListedSpace| space.forgettable || space.has_private_fields();
        for space in page.spaces.iter().filter(needs_care) {
            let prefix = bytes(space.encoding, &space.prefix)?;
            if spaces.len() == usize::from(PAGE_SPACES) {
                let next = Some(prefix);
                return Ok(Listed { spaces, next });
            }
            spaces.push(Space {
                prefix,
                is_forgettable: space.forgettable,
                has_private_fields: space.has_private_fields(),
                is_once: space.mode == Mode::Once,
            });
        }

        match &page.next {
            Some(next) => start = bytes(page.next_encoding, next)?,
            None => return Ok(Listed { spaces, next: None }),
        }
    }
}

fn spaces_from(from: Bytes) -> Query {
    Query::Spaces(Range {
        prefix: Bytes::new(),
        from,
        limit: PAGE_SPACES,
    })
}
