//! Asks one member about its overlay, and has it send a user event.
//!
//! Source: `src/api/openapi.json`. In: questions, signed orders. Out: that member's word.
//! Elsewhere: how a member is asked (`transport`), signing an order (`membership`).

use std::time::Duration;

use super::transport::{Api, AskError};
use crate::api::{OverlayStatus, UserEventOrder, UserEvents};

impl Api {
    /// `GET /v1/overlay`.
    pub async fn overlay(&self, limit: Duration) -> Result<OverlayStatus, AskError> {
        self.get("/v1/overlay", limit).await
    }

    /// `GET /v1/overlay/events`, from number `from` on.
    pub async fn user_events(&self, from: u64, limit: Duration) -> Result<UserEvents, AskError> {
        let path = format!("/v1/overlay/events?from={from}");
        self.get(&path, limit).await
    }

    /// `POST /v1/overlay/events`.
    pub async fn send_user_event(
        &self,
        order: &UserEventOrder,
        limit: Duration,
    ) -> Result<(), AskError> {
        let body = serde_json::to_vec(order).expect("an order has a JSON form");
        self.post("/v1/overlay/events", body.into(), limit).await
    }
}
