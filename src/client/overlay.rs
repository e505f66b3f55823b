//! The [`Api`] methods for a member's gossip overlay. Their responses are not verified.

use std::time::Duration;

use consortium_api::{OverlayStatus, UserEventOrder, UserEvents};

use super::transport::{Api, AskError};

impl Api {
    /// Returns what the member knows about its peers through gossip (`GET /v1/overlay`).
    pub async fn overlay(&self, limit: Duration) -> Result<OverlayStatus, AskError> {
        self.get("/v1/overlay", limit).await
    }

    /// Returns the user events that the member has received, starting at the number `from`
    /// (`GET /v1/overlay/events`).
    pub async fn user_events(&self, from: u64, limit: Duration) -> Result<UserEvents, AskError> {
        let path = format!("/v1/overlay/events?from={from}");
        self.get(&path, limit).await
    }

    /// Asks the member to broadcast a user event (`POST /v1/overlay/events`).
    pub async fn send_user_event(
        &self,
        order: &UserEventOrder,
        limit: Duration,
    ) -> Result<(), AskError> {
        let body = serde_json::to_vec(order).expect("a user event should serialize to JSON");
        self.post("/v1/overlay/events", body.into(), limit).await
    }
}
