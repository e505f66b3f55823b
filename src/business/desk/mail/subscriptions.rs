//! Reads and changes a person's settings for email.

use consortium_crypto::sha256;
use serde::de::IgnoredAny;

use super::schedule::History;
use super::settings::Subscription;
use crate::access::caller::Caller;
use crate::access::files::SUBSCRIPTIONS;
use crate::api::{EmailChoice, EmailSettings};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::store::Shelf;

const INTERVAL_MINUTES_MAX: u32 = 7 * 24 * 60;
const REMINDER_HOURS_MAX: u32 = 30 * 24;

impl Desk {
    pub(crate) fn email_settings(&self, caller: &Caller) -> Result<EmailSettings, Problem> {
        let mut settings = EmailSettings::default();
        if let Some(config) = &self.config.mail {
            settings.is_available = caller.is_person();
            settings.domains = config.domains();
        }

        if let Some(saved) = self
            .files
            .subscription::<Subscription>(&caller.identity.subject)?
            && saved.sign_outs == caller.sign_outs
        {
            let history = self
                .store
                .get::<History>(Shelf::Mail, &saved.history_id())?;
            settings.problem = history.and_then(|history| history.refusal);
            settings.choice = saved.choice;
        }
        Ok(settings)
    }

    /// Deletes what the desk remembers of the subscriptions that have ended.
    pub(crate) async fn remove_unused_histories(&self) -> Result<(), Problem> {
        // A subscription is saved before its history, so this order spares a new one.
        let mut unused = self.store.all::<IgnoredAny>(Shelf::Mail)?;
        for (_, subscription) in self.files.all::<Subscription>(SUBSCRIPTIONS)? {
            let used = subscription.history_id();
            unused.retain(|(id, _)| *id != used);
        }

        for (id, _) in unused {
            self.store.remove(Shelf::Mail, &id).await?;
        }
        Ok(())
    }

    pub(crate) async fn choose_email(
        &self,
        caller: &Caller,
        choice: EmailChoice,
    ) -> Result<(), Problem> {
        let (Some(config), true) = (&self.config.mail, caller.is_person()) else {
            return Err(Code::Forbidden.because("email needs a person, and [mail] in desk.toml"));
        };

        let subject = &caller.identity.subject;
        let _lock = self.lock(sha256(&[b"email\0", subject.as_bytes()])).await;
        self.confirm(caller)?;
        let Some(address) = &choice.address else {
            return Ok(self.files.remove_subscription(subject)?);
        };

        config
            .recipient(address)
            .map_err(|reason| Code::Invalid.because(reason))?;
        if choice.interval_minutes > INTERVAL_MINUTES_MAX
            || choice.reminder_hours > REMINDER_HOURS_MAX
        {
            let message = "the interval can be at most a week, and the reminder 30 days ahead";
            return Err(Code::Invalid.because(message));
        }

        let subscription = Subscription {
            identity: caller.identity.clone(),
            sign_outs: caller.sign_outs,
            choice,
        };
        Ok(self.files.save_subscription(subject, &subscription)?)
    }
}
