//! Admits partners, lets them sign receipts, and lets the members try to act in their place.

use std::path::Path;

use consortium_client::Keystore;
use consortium_client::crypto::SecretKey;
use consortium_datadir::keys;
use serde_json::{Value, json};

use super::ledger::{REQUEST_TIME_MAX, words};
use super::observer::object_of;
use super::{Outcome, World};
use crate::Result;
use crate::findings::Symptom;
use crate::machines::process::{Output, PRODUCT};
use crate::model::Origin;
use crate::model::partners::{NAMES, Partner};
use crate::plan::{Company, Flag, Kind, Step};

impl World {
    pub(super) async fn admit_partner(&mut self, step: &Step) -> Result<Outcome> {
        if !self.model.rulebook.has_partners {
            return Ok(Outcome::Skipped);
        }
        let Some(&name) = NAMES.get(self.model.partners.len()) else {
            return Ok(Outcome::Skipped);
        };

        let (dir, applicant) = self.apply_as(name).await?;
        let key = applicant["key"].as_str().ok_or("an applicant has no key")?;
        let line = format!("member invite {key} --name {name} --partner");
        self.ledger.run(step.company, &line).await?.success()?;
        self.run_in(&dir, "member join --partner")
            .await?
            .success()?;

        self.model.partners.push(Partner {
            name,
            dir,
            sponsor: step.company,
            is_suspended: false,
        });
        Ok(Outcome::Done)
    }

    /// Takes a step that concerns the partner with the index `count`.
    pub(super) async fn deal_with_partner(&mut self, step: &Step) -> Result<Outcome> {
        let index = usize::from(step.arguments.count.unwrap_or_default());
        let Some(mut partner) = self.model.partners.get(index).cloned() else {
            return Ok(Outcome::Skipped);
        };

        let outcome = if step.kind == Kind::Receipt {
            self.sign_receipt(step.company, &partner).await?
        } else if step.kind == Kind::ReplacePartnerKey {
            self.replace_partner_key(step, &mut partner).await?
        } else if step.kind == Kind::SponsorPartner {
            self.sponsor(step.company, &mut partner).await?
        } else {
            self.suspend(step.company, &mut partner).await?
        };
        self.model.partners[index] = partner;
        Ok(outcome)
    }

    async fn sponsor(&mut self, company: Company, partner: &mut Partner) -> Result<Outcome> {
        let line = format!("member sponsor {} {company}", partner.name);
        if company != partner.sponsor {
            if self.ledger.run(company, &line).await?.code == 0 {
                self.report_overruled(partner, "was taken over without asking");
            }
            self.run_in(&partner.dir, &line).await?.success()?;
        }

        self.ledger.run(company, &line).await?.success()?;
        partner.sponsor = company;
        partner.is_suspended = false;
        Ok(Outcome::Done)
    }

    async fn suspend(&mut self, company: Company, partner: &mut Partner) -> Result<Outcome> {
        let line = format!("member suspend {}", partner.name);
        let outcome = Outcome::from(&self.ledger.run(company, &line).await?);
        if outcome == Outcome::Done && !partner.is_suspended {
            if company != partner.sponsor {
                self.report_overruled(partner, "was suspended by a stranger");
            }
            partner.is_suspended = true;
        }
        Ok(outcome)
    }

    /// Votes for a new key, alone or with all companies.
    async fn replace_partner_key(&mut self, step: &Step, partner: &mut Partner) -> Result<Outcome> {
        let name = partner.name;
        let (dir, applicant) = self.apply_as(name).await?;
        let consent = applicant["consent"].as_str().ok_or("there is no consent")?;
        let line = format!("member replace {name} {consent}");
        let alone = Outcome::from(&self.ledger.run(step.company, &line).await?);

        let new_key = identity_in(&dir)?.public();
        for api in self.ledger.apis()? {
            if api.signers(REQUEST_TIME_MAX).await?.key_of(name) == Some(new_key) {
                self.report_overruled(partner, "got a new key from one member");
            }
        }
        if !step.has(Flag::Everybody) || alone != Outcome::Done || partner.is_suspended {
            return Ok(alone);
        }

        for &company in Company::ALL {
            self.ledger.run(company, &line).await?.success()?;
        }
        self.run_in(&dir, "member join --partner")
            .await?
            .success()?;
        partner.dir = dir;

        let accept = format!("client accept {name} {new_key}");
        let mut outcome = Outcome::Done;
        for &company in Company::ALL {
            let output = self.ledger.run_as(company, &accept).await?;
            if output.code != 0 {
                outcome = Outcome::from(&output);
            }
        }
        Ok(outcome)
    }

    /// Writes a receipt with a private rate, checks who can read that, and has the receipt signed.
    async fn sign_receipt(&mut self, sender: Company, partner: &Partner) -> Result<Outcome> {
        self.ids += 1;
        let rate = self.ids;
        let key = format!("receipts/{rate}");
        let name = partner.name;
        let record =
            json!({"sender": sender.word(), "carrier": name, "received": false, "rate": rate});
        let line = format!("submit put {key} {record}");
        let written = Outcome::from(&self.ledger.run_as(sender, &line).await?);
        if written != Outcome::Done {
            return Ok(written);
        }
        self.check_rate(&key, rate, sender, partner).await?;

        let sign = format!("submit set {key} received:=true");
        for company in [sender, partner.sponsor] {
            if self.ledger.run_as(company, &sign).await?.code == 0 {
                self.report_overruled(partner, &format!("has had {key} signed by {company}"));
            }
        }

        let line = format!("{sign} --as {name}");
        let signed = Outcome::from(&self.run_in(&partner.dir, &line).await?);
        if signed == Outcome::Done && partner.is_suspended {
            self.report_overruled(partner, "has written while it was suspended");
        }
        Ok(signed)
    }

    async fn check_rate(
        &mut self,
        key: &str,
        rate: usize,
        sender: Company,
        carrier: &Partner,
    ) -> Result<()> {
        let mut readers = Vec::new();
        for &company in Company::ALL.iter().filter(|company| **company != sender) {
            readers.push((company.word(), self.ledger.identity(company)?));
        }
        for partner in &self.model.partners {
            readers.push((partner.name, identity_in(&partner.dir)?));
        }

        for (name, identity) in readers {
            let keystore = Keystore::at(self.new_keystore());
            let entries = self.ledger.signer(identity)?.entries();
            let entry = entries.with_keystore(keystore).read(key).await?;
            let found = object_of(&entry).and_then(|mut record| record.remove("rate"));

            let symptom = match (name == carrier.name, &found) {
                (true, Some(found)) if *found == rate => continue,
                (false, None) => continue,
                (true, _) => Symptom::ValueLost,
                (false, Some(_)) => Symptom::Decrypted,
            };
            let detail = format!("{name} reads the rate {found:?}");
            self.model.report(symptom, key, &Origin::default(), &detail);
        }
        Ok(())
    }

    /// Creates a directory with a new key for `name`, and returns it with the command's output.
    async fn apply_as(&mut self, name: &str) -> Result<(String, Value)> {
        self.ids += 1;
        let dir = format!("partners/{name}-{}", self.ids);
        let line = format!("member join --partner --name {name}");
        let applicant = self.run_in(&dir, &line).await?.success()?.json();
        Ok((dir, applicant))
    }

    /// Runs a command with the partner's directory `dir`.
    async fn run_in(&mut self, dir: &str, line: &str) -> Result<Output> {
        let urls = self.ledger.urls.join(",");
        let genesis = self.ledger.genesis_file();
        let options = format!("-o json --progress none --api {urls} --genesis {genesis}");
        let line = words(&format!("{PRODUCT} {options} --dir {dir} {line}"));

        let home = vec![("CONSORTIUM_HOME".into(), self.new_keystore())];
        let process = self.ledger.launcher.spawn("commands/partner", line, home)?;
        process.finish().await
    }

    /// Returns an empty keystore, because a partner is not told about the members' new keys.
    fn new_keystore(&mut self) -> String {
        self.ids += 1;
        format!("partners/keys-{}", self.ids)
    }

    fn report_overruled(&mut self, partner: &Partner, what: &str) {
        let origin = Origin::default();
        self.model
            .report(Symptom::PartnerOverruled, partner.name, &origin, what);
    }
}

fn identity_in(dir: &str) -> Result<SecretKey> {
    Ok(keys::identity(Path::new(dir))?)
}
