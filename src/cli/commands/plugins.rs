//! The `overlays`, `applications`, `completions` and `man` commands, and validation of plug-in
//! names.

use serde::Serialize;

use crate::application::Registry;
use crate::blocks::ViewRules;
use crate::cli::args::{Common, CompletionsArgs, ManArgs, ViewsOfGenesis, command};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::{Output, table};
use crate::membership::{self, Overlay, OverlayChoice, OverlayParameter};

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
    for plugin in membership::overlays().map_err(duplicate_plugin)?.iter() {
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

/// Returns `text` if it names an overlay of this program with valid parameters.
pub(crate) fn known_overlay(text: &str) -> Result<String, Failure> {
    specimen(text).map(|_| text.to_owned())
}

/// Creates an instance of the overlay that `text` names, only to query its properties.
pub(crate) fn specimen(text: &str) -> Result<Box<dyn Overlay>, Failure> {
    membership::overlays().map_err(duplicate_plugin)?;
    let found = OverlayChoice::parse(text).and_then(|choice| choice.specimen());
    found.map_err(|error| {
        Failure::usage(
            error,
            "`consortium overlays` lists the overlays and their parameters",
        )
    })
}

/// Returns `name` if this program has such an application.
pub(crate) fn known_application(name: &str) -> Result<String, Failure> {
    let registry = Registry::standard().map_err(duplicate_plugin)?;
    let found = registry.get(name);
    let found = found.map_err(|error| {
        Failure::usage(error, "`consortium applications` lists the applications")
    })?;
    Ok(found.name.to_owned())
}

/// Returns the failure for two plug-ins that were registered under the same name.
pub(crate) fn duplicate_plugin(error: impl ToString) -> Failure {
    Failure::refused(
        error.to_string(),
        "rename one of the two plug-ins, or build the program without it",
    )
}

pub(crate) fn completions(common: &Common, args: &CompletionsArgs) -> Result<(), Failure> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut command(), "consortium", &mut text);
    Output::new(common).bytes(&text)
}

pub(crate) fn man(common: &Common, args: &ManArgs) -> Result<(), Failure> {
    let mut whole = command();
    whole.build();

    let page = match &args.command {
        None => whole,
        Some(name) => {
            let found = whole.find_subcommand(name).cloned();
            let found = found.ok_or_else(|| {
                Failure::usage(
                    format!("there is no command '{name}'"),
                    "`consortium help --all` lists the commands",
                )
            })?;
            found.name(format!("consortium-{name}"))
        }
    };

    let mut text = Vec::new();
    clap_mangen::Man::new(page).render(&mut text)?;
    Output::new(common).bytes(&text)
}

/// Validates the options for views and returns them as rules.
pub(crate) fn view_rules(args: &ViewsOfGenesis) -> Result<ViewRules, Failure> {
    let rules = ViewRules {
        rotation_blocks: args.rotation_blocks,
        everyone_below: args.everyone_below,
        ..ViewRules::default()
    };

    let next = "correct --rotation-blocks or --everyone-below";
    rules.check().map_err(|error| Failure::usage(error, next))?;
    Ok(rules)
}
