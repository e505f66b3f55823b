//! Reads a person's names and groups from the provider's claims, and ignores all other claims.

use serde_json::Value;

pub(super) struct Claims {
    pub(super) in_token: Value,
    /// The provider's user information, which only adds the claims that the ID token lacks.
    pub(super) in_details: Value,
}

impl Claims {
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        let sources = [&self.in_token, &self.in_details];
        let source = sources
            .into_iter()
            .find(|source| find(source, name).is_some())?;

        // People can often enter any `email` or `phone_number` themselves.
        let is_verified = &source[format!("{name}_verified")];
        if is_verified.as_bool() == Some(false) || is_verified == "false" {
            return None;
        }
        find(source, name)
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        text_of(self.get(name)?)
    }

    pub(super) fn groups(&self, name: &str) -> Vec<String> {
        match self.get(name) {
            Some(Value::Array(groups)) => groups.iter().filter_map(text_of).collect(),
            // ZITADEL sends an object with the details of each role.
            Some(Value::Object(roles)) => roles
                .iter()
                .filter(|(_, details)| matches!(details, Value::Object(_) | Value::Bool(true)))
                .map(|(role, _)| role.clone())
                .collect(),
            one => Vec::from_iter(one.and_then(text_of)),
        }
    }
}

/// Finds a claim by its name, or else by a path such as `realm_access.roles`.
fn find<'c>(claims: &'c Value, name: &str) -> Option<&'c Value> {
    if let Some(value) = claims.get(name) {
        return Some(value);
    }
    let (outer, rest) = name.split_once('.')?;
    find(claims.get(outer)?, rest)
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_come_from_the_token_in_any_usual_form() {
        let cases = [
            ("groups", json!({"groups": ["a", 7, {}]}), "a,7"),
            ("groups", json!({"groups": []}), ""),
            ("groups", json!({}), "detail"),
            ("realm.roles", json!({"realm": {"roles": "a"}}), "a"),
            ("roles", json!({"roles": {"a": {}, "b": false}}), "a"),
            ("email", json!({"email": "a", "email_verified": true}), "a"),
            ("email", json!({"email": "a", "email_verified": false}), ""),
            (
                "email",
                json!({"email": "a", "email_verified": "false"}),
                "",
            ),
        ];
        for (name, in_token, expected) in cases {
            let in_details = json!({"groups": ["detail"], "email": "detail"});
            let claims = Claims {
                in_token,
                in_details,
            };
            let groups = claims.groups(name).join(",");
            assert_eq!(groups, expected, "{}", claims.in_token);
        }
    }
}
