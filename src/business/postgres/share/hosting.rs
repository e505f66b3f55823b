//! Recognises who manages the source server, so that our advice about its settings works there.
//!
//! Managed services forbid `ALTER SYSTEM`, and Patroni overrides some of its settings. Patroni also
//! drops replication slots that it does not know. We cannot read its configuration, so we can only
//! say beforehand what that must contain.

use tokio_postgres::Client;

use super::super::Halt;
use crate::statements::Statements;

/// A setting that only one service has, the name of that service, and how to enable logical
/// replication there.
const SERVICES: [(&str, &str, &str); 4] = [
    (
        "rds.logical_replication",
        "the parameter group of Amazon RDS, or the cluster parameter group of Aurora",
        "rds.logical_replication to 1",
    ),
    (
        "alloydb.logical_decoding",
        "the database flags of AlloyDB",
        "alloydb.logical_decoding to on",
    ),
    (
        "cloudsql.logical_decoding",
        "the database flags of Cloud SQL",
        "cloudsql.logical_decoding to on",
    ),
    (
        "azure.extensions",
        "the server parameters of Azure",
        "wal_level to logical",
    ),
];
const BOUND: &str = "ALTER SYSTEM SET max_slot_wal_keep_size = '10GB';";

/// The place in which the server's settings are changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hosting {
    /// With `ALTER SYSTEM`, as far as we can tell.
    Plain,
    Patroni,
    Service {
        place: &'static str,
        logical_setting: &'static str,
    },
}

impl Hosting {
    /// This only affects advice, so a server that refuses the questions counts as a plain one.
    pub(super) async fn of(client: &Client) -> Self {
        let holds = async |condition: &str| {
            let ask = format!("SELECT WHERE {condition}");
            client.finds(&ask, &[]).await.unwrap_or(false)
        };

        // Patroni keeps a session open, and every role can see its name.
        if holds("EXISTS (SELECT FROM pg_stat_activity WHERE application_name ^@ 'Patroni')").await
        {
            return Self::Patroni;
        }
        for (marker, place, logical_setting) in SERVICES {
            if holds(&format!("current_setting('{marker}', true) IS NOT NULL")).await {
                return Self::Service {
                    place,
                    logical_setting,
                };
            }
        }
        Self::Plain
    }

    /// Says how to enable logical replication. `is_unbounded` is set if slots can retain any amount
    /// of WAL.
    fn enabling(self, is_unbounded: bool) -> String {
        match self {
            Self::Plain => {
                let bound = if is_unbounded { BOUND } else { "" };
                let advice = format!(
                    "run the following SQL as a superuser, restart the server (on Debian: sudo \
                     service postgresql restart), and run share again. If your provider forbids \
                     ALTER SYSTEM, enable logical replication in its settings instead:\n    \
                     ALTER SYSTEM SET wal_level = logical;\n    {bound}"
                );
                advice.trim_end().into()
            }
            Self::Patroni => "Patroni manages this setting. Run `patronictl edit-config --pg \
                wal_level=logical` and `patronictl restart CLUSTER`, and run share again"
                .into(),
            Self::Service {
                place,
                logical_setting,
            } => format!(
                "set {logical_setting} in {place}. Then restart the server, and run share again"
            ),
        }
    }

    /// Says how to limit the WAL that a slot retains.
    pub(super) fn bounding(self) -> String {
        match self {
            Self::Plain => format!("run this as a superuser: {BOUND} SELECT pg_reload_conf();"),
            Self::Patroni => "run: patronictl edit-config --pg max_slot_wal_keep_size=10GB".into(),
            Self::Service { place, .. } => {
                format!("set max_slot_wal_keep_size in {place}, if it is offered there")
            }
        }
    }

    /// Returns a warning if the server's manager may drop `slot`.
    pub(super) fn threat_to(self, slot: &str) -> Option<String> {
        (self == Self::Patroni).then(|| {
            format!(
                "Patroni manages this server, and can drop the replication slot when the server \
                 restarts. Unless you have done so, run `patronictl edit-config` and add this \
                 entry to the list ignore_slots: {{name: {slot}, type: logical}}"
            )
        })
    }
}

/// Fails if the server does not write the WAL that logical replication needs.
pub(super) async fn check_wal_level(client: &Client) -> Result<(), Halt> {
    let ask = "SELECT current_setting('wal_level') = 'logical', \
        current_setting('max_slot_wal_keep_size', true) IS NOT DISTINCT FROM '-1'";
    let row = client.row(ask, &[]).await?;
    if row.get(0) {
        return Ok(());
    }

    Err(Halt::stop(
        "logical replication is disabled, because the server's wal_level is not 'logical'",
        Hosting::of(client).await.enabling(row.get(1)),
    ))
}
