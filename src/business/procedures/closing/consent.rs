//! The steps of a closing that show its effect, and that ask for it, agree to it or cancel it.

use bytes::Bytes;
use consortium_api::{Submitted, Wait as Until};
use consortium_crypto::{Digest, SecretKey};
use consortium_membership::register::{Act, Done};
use consortium_records::{ClosingRequest, Code, Operation};

use super::{AccessError, Close, Error, Event, Member, OpenBallot, Signers, reader};
use crate::effects::{self, Effect};
use crate::ledger::{Clients, RequestError};
use crate::procedure::Reporter;
use crate::rejection::{Denial, judge};
use crate::votes;

impl<S: Signers> Close<'_, S> {
    /// Reports the effect of the closing, and finds out whether it would close any records.
    pub(super) async fn review(&mut self, report: Reporter<'_, Event>) -> Result<(), AccessError> {
        self.state.reviewed_height = self.height;
        let effect = effects::of_closing(self.ledger, &self.state.options.prefix).await?;
        self.state.has_no_records = self.would_close_nothing(&effect).await?;
        report(Event::Effect(Box::new(effect)));

        // Without the option, the run is about to fail for this reason.
        if self.state.has_no_records && self.state.options.is_forced {
            report(Event::NoRecords);
        }
        Ok(())
    }

    /// Returns whether the run would begin to close an empty prefix of a declared space.
    async fn would_close_nothing(&self, effect: &Effect) -> Result<bool, AccessError> {
        let has_begun = self.state.closing.is_some() || self.state.request.is_some();
        if has_begun || effect.entries.total() > 0 || !effect.has_all_entries() {
            return Ok(false);
        }

        let rulebook = reader::rulebook(self.ledger).await?;
        Ok(
            rulebook
                .is_some_and(|rulebook| rulebook.space_of(&self.state.options.prefix).is_some()),
        )
    }

    /// Returns the operation that an owner signs, or on which the members vote.
    fn operation(&self) -> Operation {
        let prefix = self.state.options.prefix.clone();
        if self.state.options.is_cancellation {
            return Operation::CancelClosing(prefix);
        }
        Operation::Close(prefix)
    }

    /// Asks for the closing or for its cancellation.
    pub(super) async fn request(&mut self, secret: SecretKey) -> Result<(), Error<S::Error>> {
        let submitted = self.submit(secret, &self.operation()).await;
        submitted
            .map(drop)
            .map_err(|error| self.explain_denial(error))
    }

    pub(super) async fn freeze(&mut self, secret: SecretKey) -> Result<(), Error<S::Error>> {
        match self.request(secret).await {
            // An `archive` job may have begun this closing, which the next observation shows.
            Err(Error::Rejected(rejection)) if rejection.code() == Some(Code::Closed) => Ok(()),
            result => result,
        }
    }

    /// Finds the ballot through which the prefix may yet be closed.
    pub(super) async fn read_ballot(&mut self) -> Result<(), Error<S::Error>> {
        let open = match self.ledger.ballots(false).await {
            Ok(open) => open,
            // An owner whose credential is limited to its prefix must still be able to cancel.
            Err(RequestError::Unserved { source, .. }) if source.is_access_denied() => {
                return Ok(());
            }
            Err(error) => return Err(AccessError::from(error).into()),
        };

        let close = Operation::Close(self.state.options.prefix.clone());
        let id = Act::MoveApplication(encode(&close)?).ballot();
        let ballot = open
            .ballots
            .into_iter()
            .find(|ballot| Some(ballot.id) == id);
        self.state.closing_ballot = ballot.map(|ballot| OpenBallot {
            id: ballot.id,
            waiting_for: ballot
                .waiting_for
                .into_iter()
                .map(|member| member.name)
                .collect(),
        });
        Ok(())
    }

    /// A partner that runs the command before the owner signs with its own key, and is denied.
    fn explain_denial(&self, error: Error<S::Error>) -> Error<S::Error> {
        if let Error::Rejected(rejection) = &error
            && matches!(rejection.denial.as_deref(), Some(Denial::NotOwner))
            && !self.state.options.is_cancellation
            && let Some(owner) = self.state.owner.clone()
        {
            return Error::NotOwner { owner };
        }
        error
    }

    pub(super) async fn vote(
        &mut self,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error<S::Error>> {
        let voters = self.signers.voters().map_err(Error::Signer)?;
        let act = votes::application_motion(self.ledger, encode(&self.operation())?)?;
        let decision = votes::propose_act(self.ledger, &voters, &act).await?;

        self.height = self.height.max(decision.height);
        self.state.is_ballot_open = matches!(decision.done, Done::Open { .. });
        let name = act.name();
        report(Event::Voted { name, decision });
        Ok(())
    }

    /// Has the members examine the remaining records, and notice an awaited company that has left.
    pub(super) async fn advance_request(&mut self) -> Result<(), Error<S::Error>> {
        let secret = match self.state.options.members.first() {
            Some(member) => votes::identity(&member.dir)?,
            None => self.owner_key()?,
        };
        while self.answer_request(secret.clone(), None).await? {}
        Ok(())
    }

    /// Consents to the contents of the waiting request.
    pub(super) async fn agree(&mut self, secret: SecretKey) -> Result<(), Error<S::Error>> {
        let request = self.state.request.as_ref();
        let contents = request.and_then(ClosingRequest::contents);
        self.answer_request(secret, contents).await.map(drop)
    }

    /// Advances the request, and returns whether records are left to examine.
    async fn answer_request(
        &mut self,
        secret: SecretKey,
        consent: Option<Digest>,
    ) -> Result<bool, Error<S::Error>> {
        let prefix = self.state.options.prefix.clone();
        let operation = Operation::AdvanceClosing { prefix, consent };
        match self.submit(secret, &operation).await {
            // This text is part of the certified result, so it cannot change.
            Ok(submitted) => Ok(submitted
                .result
                .is_some_and(|result| result.value == "examining")),
            // The next observation shows that the request has been frozen or has ended.
            Err(Error::Rejected(rejection))
                if matches!(rejection.code(), Some(Code::Closed | Code::NoSpace)) =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Tells the ledger that `member` agrees, and where its copy is.
    pub(super) async fn confirm(&mut self, member: &Member) -> Result<(), Error<S::Error>> {
        let operation = Operation::ConfirmClosing {
            prefix: self.state.options.prefix.clone(),
            content: self.closing().content.expect("sealing has ended"),
            location: self.state.location_for(member),
        };

        // This code means that the member's `archive` job has just confirmed the same copy.
        match self.submit(votes::identity(&member.dir)?, &operation).await {
            Err(Error::Rejected(rejection)) if rejection.code() == Some(Code::Closed) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Submits `operation`, and fails if it is rejected.
    async fn submit(
        &mut self,
        secret: SecretKey,
        operation: &Operation,
    ) -> Result<Submitted, Error<S::Error>> {
        let is_consent = matches!(
            operation,
            Operation::AdvanceClosing {
                consent: Some(_),
                ..
            }
        );
        let examines = matches!(
            operation,
            Operation::Close(_) | Operation::AdvanceClosing { .. }
        );
        let operation = encode(operation)?;
        let client = self
            .ledger
            .records_client(secret)
            .await
            .map_err(AccessError::from)?;
        let submitted = client.submit(operation.clone(), Until::Durable).await;
        let submitted = submitted.map_err(|error| AccessError::Request(error.into()))?;
        self.height = self.height.max(submitted.height);

        if examines && let Some(result) = &submitted.result {
            let is_unmet = result.code == Code::Unmet as u16;
            if is_unmet && is_consent {
                return Err(Error::Changed);
            }

            // A later batch of the examination succeeds, because it ends the stored request.
            let ended = result.value.strip_prefix("ended: ");
            if is_unmet || ended.is_some() {
                let reason = ended.unwrap_or(&result.value).to_owned();
                return Err(Error::Needed { reason });
            }
        }

        let judged = judge(&client, &operation, &submitted).await;
        judged.map_err(|rejection| Error::Rejected(Box::new(rejection)))?;
        Ok(submitted)
    }
}

fn encode<E>(operation: &Operation) -> Result<Bytes, Error<E>> {
    operation.to_bytes().map(Bytes::from).map_err(Error::Prefix)
}
