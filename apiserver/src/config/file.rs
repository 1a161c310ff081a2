//! Reads the `--config` file: a YAML mapping with one field ("member") per flag, in camelCase. Unknown fields are rejected.

use std::{fmt, path::Path};

use clap::{Arg, ArgAction, ArgMatches, Command, parser::ValueSource};
use serde::{
    Deserializer as _,
    de::{Error as _, MapAccess, Visitor},
};

use super::error::ConfigError;

/// A flag's long name, without the leading dashes, and its value as it would be written on a command line.
pub(super) type Setting = (String, String);

/// Reads the file, and returns its fields as flags of `program`.
pub(super) fn read(path: &Path, program: &Command) -> Result<Vec<Setting>, ConfigError> {
    let text = drydock_connect::file::read_text(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    serde_saphyr::with_deserializer_from_str_with_options(
        &text,
        drydock_connect::file::yaml_options(),
        |file| file.deserialize_map(SettingsVisitor(program)),
    )
    .map_err(|error| invalid(path, &error))
}

/// Turns a parse error into a [`ConfigError::File`], keeping only its first line.
pub(super) fn invalid(path: &Path, error: &impl ToString) -> ConfigError {
    let text = error.to_string();
    let line = text.lines().next().unwrap_or_default();
    ConfigError::File {
        path: path.to_owned(),
        text: line.strip_prefix("error: ").unwrap_or(line).to_owned(),
    }
}

/// Reads each field of the file as a list, a boolean or a string, depending on its flag. A null value counts as absent.
struct SettingsVisitor<'a>(&'a Command);

impl<'de> Visitor<'de> for SettingsVisitor<'_> {
    type Value = Vec<Setting>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping of settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Vec<Setting>, A::Error> {
        let mut settings = Vec::new();
        while let Some(member) = members.next_key::<String>()? {
            let Some((flag, argument)) = flag_of(self.0, &member) else {
                return Err(A::Error::custom(format!("unknown field {member:?}")));
            };
            let value = if matches!(argument.get_action(), ArgAction::Append) {
                let values: Option<Vec<String>> = members.next_value()?;
                values.map(|values| values.join(","))
            } else if is_boolean(argument) {
                let value: Option<bool> = members.next_value()?;
                value.map(|value| value.to_string())
            } else {
                members.next_value::<Option<String>>()?
            };
            settings.extend(value.map(|value| (flag.to_owned(), value)));
        }
        Ok(settings)
    }
}

/// Finds the flag, in any subcommand, that a field of the file stands for. Only flags that have an environment variable can be
/// set in the file.
fn flag_of<'a>(program: &'a Command, member: &str) -> Option<(&'a str, &'a Arg)> {
    program
        .get_subcommands()
        .flat_map(Command::get_arguments)
        .filter(|argument| argument.get_env().is_some())
        .filter_map(|argument| Some((argument.get_long()?, argument)))
        .find(|(flag, _)| *flag != "config" && member_of(flag) == member)
}

/// `secure-port` → `securePort`.
fn member_of(flag: &str) -> String {
    let mut member = String::with_capacity(flag.len());
    for (index, word) in flag.split('-').enumerate() {
        let mut characters = word.chars();
        match characters.next() {
            Some(first) if index > 0 => member.push(first.to_ascii_uppercase()),
            Some(first) => member.push(first),
            None => {}
        }
        member.push_str(characters.as_str());
    }
    member
}

fn is_boolean(argument: &Arg) -> bool {
    let values = argument.get_possible_values();
    !values.is_empty()
        && values
            .iter()
            .all(|value| matches!(value.get_name(), "true" | "false"))
}

/// Whether the chosen subcommand has the flag, and neither the command line nor the environment sets it.
///
/// One file may have fields for both `serve` and `standalone`, so each subcommand ignores the fields of the other.
pub(super) fn is_default(program: &Command, matches: &ArgMatches, flag: &str) -> bool {
    let Some((name, given)) = matches.subcommand() else {
        return false;
    };
    // Look the flag up in the subcommand, because `ArgMatches` detects an unknown flag only in builds with debug assertions.
    let argument = program
        .find_subcommand(name)
        .into_iter()
        .flat_map(Command::get_arguments)
        .find(|argument| argument.get_long() == Some(flag));
    argument.is_some_and(|argument| {
        let source = given.value_source(argument.get_id().as_str());
        matches!(source, None | Some(ValueSource::DefaultValue))
    })
}
