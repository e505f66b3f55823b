//! Writes with the Python and JavaScript clients, through `write.py` and `write.mjs`.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::model::Write;
use crate::plan::Via;
use crate::world::ledger::{APP, Ledger, home};
use crate::world::{Outcome, Settings};
use crate::{REPOSITORY, Result};

pub(super) async fn send(ledger: &Ledger, settings: &Settings, write: &Write) -> Result<Outcome> {
    let request = json!({
        "members": ledger.urls,
        "genesis": ledger.genesis_file(),
        "key_file": format!("{}/{APP}.key", home(write.company)),
        "id": write.id,
        "operation": write.operation,
        "key": write.typed_key(),
        "value": write.typed_json(),
        "expected": write.expected().to_string(),
        "version": write.version,
        "rewrites_erased": write.rewrites_erased(),
    });

    let repository = Path::new(REPOSITORY);
    let installed = repository.join("target/servers/python/bin/python");
    let (interpreter, script) = if write.via == Via::Python {
        (
            std::env::var_os("TEST_PYTHON").map_or(installed, PathBuf::from),
            "write.py",
        )
    } else {
        ("node".into(), "write.mjs")
    };
    let script = repository.join(file!()).with_file_name(script);
    let library = settings
        .python_client
        .clone()
        .unwrap_or(repository.join("clients/python"));

    let line = vec![
        interpreter.display().to_string(),
        script.display().to_string(),
        request.to_string(),
    ];
    let variables = vec![
        ("CONSORTIUM_HOME".into(), home(write.company)),
        ("PYTHONPATH".into(), library.display().to_string()),
        ("PYTHONPYCACHEPREFIX".into(), "python-cache".into()),
    ];
    let process = ledger.launcher.spawn("commands/script", line, variables)?;
    Ok(serde_json::from_str(
        &process.finish().await?.success()?.stdout,
    )?)
}
