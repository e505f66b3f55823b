//! Finds plug-ins (applications, consensus engines and overlays) by name, and parses a choice of
//! plug-in such as `snowball:k=20,beta=12`.

/// Defines the registry and its error type for one kind of plug-in.
///
/// The plug-in type must have a field `name: &'static str`. This is a macro rather than a generic
/// type because each kind has its own public error enum. The three error messages are format
/// strings that use `{name}`, and the last one also uses `{known}`.
#[macro_export]
macro_rules! plugin_registry {
    (
        $(#[$doc:meta])*
        registry: $registry:ident,
        plugin: $plugin:ty,
        error: $error:ident,
        taken: $taken:literal,
        invalid: $invalid:literal,
        unknown: $unknown:literal,
    ) => {
        $(#[$doc])*
        #[derive(Debug, Default)]
        pub struct $registry {
            plugins: std::collections::BTreeMap<&'static str, &'static $plugin>,
        }

        impl $registry {
            /// Creates a registry that contains `plugins`.
            fn with(plugins: impl Iterator<Item = &'static $plugin>) -> Result<Self, $error> {
                let mut registry = Self::default();
                for plugin in plugins {
                    registry.register(plugin)?;
                }
                Ok(registry)
            }

            /// Adds `plugin`. Adding the same plug-in again has no effect.
            ///
            /// # Errors
            ///
            /// Returns `Taken` if a different plug-in has the same name, and `Name` if the name is
            /// invalid.
            pub fn register(&mut self, plugin: &'static $plugin) -> Result<(), $error> {
                let name = plugin.name;
                let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
                if name.is_empty() || !name.chars().all(is_allowed) {
                    return Err($error::Name { name });
                }

                if !std::ptr::eq(*self.plugins.entry(name).or_insert(plugin), plugin) {
                    return Err($error::Taken { name });
                }
                Ok(())
            }

            /// Returns the plug-in called `name`.
            ///
            /// # Errors
            ///
            /// Returns `Unknown`, which lists the available names.
            pub fn get(&self, name: &str) -> Result<&'static $plugin, $error> {
                let found = self.plugins.get(name).copied();
                found.ok_or_else(|| $error::Unknown {
                    // The name can come from a file, so limit its length in the message.
                    name: name.chars().take(80).collect(),
                    known: self.plugins.keys().copied().collect::<Vec<_>>().join(", "),
                })
            }

            /// Iterates over the plug-ins in order of name.
            pub fn iter(&self) -> impl Iterator<Item = &'static $plugin> + '_ {
                self.plugins.values().copied()
            }
        }

        /// A failure to register or find a plug-in. The registry is unchanged.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $error {
            /// Two different plug-ins in this program have the same name.
            Taken {
                /// The duplicated name.
                name: &'static str,
            },
            /// A plug-in's name is empty or contains a character that is not allowed.
            Name {
                /// The invalid name.
                name: &'static str,
            },
            /// No plug-in is registered under the requested name.
            Unknown {
                /// The requested name.
                name: String,
                /// The registered names, separated by commas.
                known: String,
            },
        }

        impl std::fmt::Display for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                match self {
                    Self::Taken { name } => write!(f, $taken, name = name),
                    Self::Name { name } => write!(f, $invalid, name = name),
                    Self::Unknown { name, known } => {
                        write!(f, $unknown, name = name, known = known)
                    }
                }
            }
        }

        impl std::error::Error for $error {}
    };
}

/// Returns `NAME` from a plug-in setting of the form `NAME` or `NAME:PARAMETER=VALUE,...`.
pub fn choice_name(choice: &str) -> &str {
    choice.split_once(':').map_or(choice, |(name, _)| name)
}

/// Returns the parameters of a plug-in setting such as `snowball:k=20,beta=12`, in written order.
///
/// # Errors
///
/// Returns a message for the user if a parameter is malformed or repeated.
pub fn choice_parameters(choice: &str) -> Result<Vec<(&str, &str)>, String> {
    let mut parameters = Vec::new();
    let Some((_, list)) = choice.split_once(':') else {
        return Ok(parameters);
    };

    for pair in list.split(',') {
        let is_new = |name| parameters.iter().all(|(other, _)| *other != name);
        match pair.split_once('=') {
            Some((name, value)) if is_new(name) => parameters.push((name, value)),
            _ => return Err("write each parameter once, as NAME=VALUE".into()),
        }
    }
    Ok(parameters)
}
