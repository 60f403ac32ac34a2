//! The effective settings, and where each came from.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use serde::Serialize;

/// An effective setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EffectiveSetting {
    /// Name in the settings file; the flag has dashes instead of underscores.
    pub name: String,
    /// Its value, with lists separated by commas; none if it is not set and has no default.
    pub value: Option<String>,
    /// Where the value was set.
    pub source: SettingSource,
    /// The environment variable that sets it.
    pub variable: String,
}

/// Where a setting was set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SettingSource {
    /// On the command line.
    Flag,
    /// In an environment variable.
    Environment,
    /// In the settings file.
    File,
    /// Nowhere; the default applies.
    Default,
}

impl std::fmt::Display for SettingSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Flag => "flag",
            Self::Environment => "environment",
            Self::File => "file",
            Self::Default => "default",
        })
    }
}

/// The effective settings of a command. `before` was parsed without the settings file, `after` with
/// it; a value that appears only in `after` comes from the file.
pub fn effective(
    command: &Command,
    before: &ArgMatches,
    after: &ArgMatches,
) -> Vec<EffectiveSetting> {
    command
        .get_arguments()
        .filter(|arg| arg.get_env().is_some())
        .map(|arg| {
            let id = arg.get_id().as_str();
            let source = match (before.value_source(id), after.value_source(id)) {
                (Some(ValueSource::CommandLine), _) => SettingSource::Flag,
                (Some(ValueSource::EnvVariable), _) => SettingSource::Environment,
                (_, Some(ValueSource::CommandLine)) => SettingSource::File,
                _ => SettingSource::Default,
            };
            let values: Vec<String> = after
                .get_raw(id)
                .into_iter()
                .flatten()
                .map(|value| {
                    if arg.is_hide_env_values_set() {
                        // A secret.
                        "(hidden)".to_owned()
                    } else {
                        value.to_string_lossy().into_owned()
                    }
                })
                .collect();
            let variable = arg.get_env().map(|name| name.to_string_lossy().into_owned());
            EffectiveSetting {
                name: id.to_owned(),
                value: (!values.is_empty()).then(|| values.join(",")),
                source,
                variable: variable.unwrap_or_default(),
            }
        })
        .collect()
}
