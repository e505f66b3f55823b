//! What a handler knows about a request whose caller has been authenticated.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

use super::app::{App, JSON_BYTES_MAX, Parameters, parse, read_body};
use super::guard::{admit, text};
use super::parameters::Parameter;
use super::replies::Answer;
use crate::access::caller::Caller;
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::writes::journal::Ticket;

#[derive(Clone)]
pub(super) struct Call {
    pub(super) app: Arc<App>,
    pub(super) desk: Arc<Desk>,
    pub(super) caller: Caller,
    /// The name of the space in the path. It is empty if the route has none.
    pub(super) space: String,
    /// Those of the path, and those of the query if the route describes any.
    pub(super) parameters: Parameters,
    pub(super) headers: HeaderMap,
}

impl FromRequestParts<Arc<App>> for Call {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let caller = admit(app, parts).await?;

        let described: &&[Parameter] = parts.extensions.get().expect("a route has parameters");
        let in_query = described.iter().filter(|known| known.location == "query");
        let names = Vec::from_iter(in_query.map(|known| known.name));
        let mut parameters = Parameters::of(&parts.uri);
        if names.is_empty() {
            parameters.0.clear();
        }

        // A mistyped filter would otherwise select all rows.
        for (name, _) in &parameters.0 {
            if !names.contains(&name.as_str()) {
                return Err(Code::Invalid.because(format!("'{name}' is no parameter here")));
            }
        }

        let in_path = RawPathParams::from_request_parts(parts, app).await;
        let mut space = String::new();
        for (name, value) in &in_path.map_err(|error| Code::Invalid.because(error))? {
            match name {
                "space" => space = value.into(),
                _ => parameters.0.push((name.into(), value.into())),
            }
        }

        Ok(Self {
            app: Arc::clone(app),
            desk: Arc::clone(&app.desk),
            caller,
            space,
            parameters,
            headers: parts.headers.clone(),
        })
    }
}

impl Call {
    /// Returns a required parameter.
    pub(super) fn text(&self, name: &str) -> Result<String, Problem> {
        self.parameters.required(name)
    }

    /// Answers with the result of `work`, which runs as with [`Desk::on_thread`].
    pub(super) async fn on_thread<T: Send + 'static>(
        self,
        work: impl AsyncFnOnce(Self) -> Result<T, Problem> + Send + 'static,
    ) -> Answer<T> {
        let desk = Arc::clone(&self.desk);
        let result = desk.on_thread(async move |_| work(self).await);
        result.await.map(Json)
    }

    /// Reads the `body` of a request that has an idempotency key.
    pub(super) async fn read_with_ticket<T: DeserializeOwned>(
        &self,
        route: &str,
        body: Body,
    ) -> Result<(T, Ticket), Problem> {
        let body = read_body(body, JSON_BYTES_MAX).await?;

        // A caller who sends a condition must not believe that it was checked.
        for name in ["if-match", "if-none-match", "if-unmodified-since"] {
            if self.headers.contains_key(name) {
                return Err(Code::Invalid.because(format!(
                    "the header {name} is not supported, so give each change a 'version' instead"
                )));
            }
        }

        let key = text(&self.headers, "idempotency-key").unwrap_or_default();
        let ticket = Ticket::new(&self.caller, key, route, &body)?;
        Ok((parse(&body)?, ticket))
    }
}
