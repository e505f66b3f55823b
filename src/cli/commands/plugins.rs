//! The `overlays` and `applications` commands, which list the plug-ins of this program.

use consortium_application::Registry;
use consortium_overlays::OverlayParameter;
use serde::Serialize;

use crate::shared::plugins::{duplicate_plugin, specimen};
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::{Output, table};

/// A plug-in that a genesis file or `member.toml` can name.
#[derive(Clone, Debug, Serialize)]
struct Listed {
    name: &'static str,
    /// The purposes for which it can be chosen.
    roles: Vec<&'static str>,
    about: &'static str,
}

#[derive(Serialize)]
struct Overlays {
    overlays: Vec<ListedOverlay>,
}

#[derive(Serialize)]
struct ListedOverlay {
    #[serde(flatten)]
    listed: Listed,
    offers: Vec<&'static str>,
    parameters: Vec<Parameter>,
}

#[derive(Serialize)]
struct Parameter {
    name: &'static str,
    default: u64,
    least: u64,
    most: u64,
    about: &'static str,
}

impl Overlays {
    /// Formats one table of overlays and one of their parameters.
    fn table(&self) -> String {
        let mut overlays = Vec::new();
        let mut parameters = Vec::new();
        for overlay in &self.overlays {
            let listed = &overlay.listed;
            overlays.push(vec![
                listed.name.into(),
                overlay.offers.join(" "),
                listed.about.into(),
            ]);
            parameters.extend(overlay.parameters.iter().map(|parameter| {
                vec![
                    format!("{}:{}={}", listed.name, parameter.name, parameter.default),
                    format!("{} to {}", parameter.least, parameter.most),
                    parameter.about.into(),
                ]
            }));
        }

        let overlays = table(&["name", "offers", "about"], &overlays);
        let parameters = table(&["parameter and default", "range", "about"], &parameters);
        format!("{overlays}\n\n{parameters}")
    }
}

#[derive(Serialize)]
struct Applications {
    applications: Vec<Listed>,
}

pub(crate) fn overlays(common: &Common) -> Result<(), Failure> {
    let mut overlays = Vec::new();
    for plugin in consortium_overlays::overlays()
        .map_err(duplicate_plugin)?
        .iter()
    {
        let overlay = specimen(plugin.name)?;
        let parameter = |parameter: OverlayParameter| Parameter {
            name: parameter.name,
            default: parameter.default,
            least: *parameter.range.start(),
            most: *parameter.range.end(),
            about: parameter.about,
        };
        overlays.push(ListedOverlay {
            listed: Listed {
                name: plugin.name,
                roles: vec!["overlay"],
                about: plugin.about,
            },
            offers: overlay.offers().names(),
            parameters: overlay.parameters().into_iter().map(parameter).collect(),
        });
    }

    Output::new(common).document(&Overlays { overlays }, Overlays::table)
}

pub(crate) fn applications(common: &Common) -> Result<(), Failure> {
    let registry = Registry::standard().map_err(duplicate_plugin)?;
    let applications = registry.iter().map(|plugin| Listed {
        name: plugin.name,
        roles: vec!["application"],
        about: plugin.about,
    });
    let report = Applications {
        applications: applications.collect(),
    };

    let row = |listed: &Listed| {
        vec![
            listed.name.into(),
            listed.roles.join(" "),
            listed.about.into(),
        ]
    };
    let rows: Vec<Vec<String>> = report.applications.iter().map(row).collect();
    Output::new(common).document(&report, |_| table(&["name", "roles", "about"], &rows))
}
