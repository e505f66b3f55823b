//! The oracle of hidden fields. Its caller has all rights at a desk, but every field that can have
//! a marker is hidden from it, so no response may contain one.

use std::collections::BTreeSet;

use consortium::crypto::sha256;
use serde_json::Value;

use super::World;
use super::copies::Records;
use super::desk::token;
use crate::findings::Symptom;
use crate::model::{Origin, View};
use crate::plan::Company;
use crate::{Result, markers};

impl World {
    /// The desk's copy must be equal to the `records` that the company reads directly.
    pub(super) async fn check_hidden_fields(
        &mut self,
        company: Company,
        records: &Records,
    ) -> Result<()> {
        let token = self.token_without_markers(company).await?;
        let desk = self.offices[&company].desk();

        let mut paths = vec!["/v1/inbox".to_owned()];
        let inbox = desk.get("/v1/inbox").await?.body;
        for list in ["agreements", "sent"] {
            for agreement in inbox[list].as_array().into_iter().flatten() {
                paths.extend(
                    agreement["id"]
                        .as_str()
                        .map(|id| format!("/v1/agreements/{id}")),
                );
            }
        }

        let feed = desk.get("/v1/changes").await?.body;
        if let Some((next, ledger)) = feed["cursor"]
            .as_str()
            .and_then(|text| text.split_once('-'))
        {
            let last = next.parse::<u64>()?.saturating_sub(1);
            paths.push(format!("/v1/changes?after={last}-{ledger}"));
        }

        // A key is visible, even if an import has taken it from a public field.
        let mut public = BTreeSet::new();
        for (space, prefix) in self.model.rulebook.prefixes() {
            let listed = desk.list(space, &prefix).await?;
            public.extend(listed.keys().flat_map(markers::find));

            let start = format!("/v1/spaces/{space}");
            paths.push(format!("{start}/records"));
            paths.push(format!("{start}/partial-records"));
            paths.push(format!("{start}/records?group_by=note"));
            for (key, view) in records {
                if let (Some(key), View::Present(_)) = (key.strip_prefix(&prefix), view) {
                    paths.extend(
                        ["history", "proof"].map(|route| format!("{start}/{route}?key={key}")),
                    );
                    paths.extend(
                        view.markers()
                            .last()
                            .map(|marker| format!("{start}/records?search={marker}")),
                    );
                }
            }
        }

        for path in paths {
            let body = desk.get_as(&token, &path).await?;
            let count = serde_json::from_str::<Value>(&body).unwrap_or_default()["count"].as_u64();

            // Only a search has a marker in its path.
            let mut shown = markers::find(&body);
            if count > Some(0) {
                shown.extend(markers::find(&path));
            }
            if let Some(marker) = shown.difference(&public).next() {
                let detail = format!("{company}'s desk reveals {marker}");
                self.model.report(
                    Symptom::HiddenFieldShown,
                    &path,
                    &Origin::default(),
                    &detail,
                );
            }
        }
        Ok(())
    }

    /// A token that hides an undeclared field has no rights, so each rulebook gets its own.
    async fn token_without_markers(&self, company: Company) -> Result<String> {
        let rulebook = &self.model.rulebook;
        let mut rights = "--write * --approve *".to_owned();
        for &space in rulebook.spaces.keys() {
            for field in rulebook.fields(space) {
                rights += &format!(" --hide {space}.{field}");
            }
        }

        let name = hex::encode(&sha256(&[rights.as_bytes()]).0[..8]);
        token(&self.ledger, company, &name, &rights).await
    }
}
