//! Parses command lines with one rule for all comma-separated lists: `--FLAG=`, or an empty environment variable, is an empty list,
//! and replaces the default. clap would read it as a list of one empty string.

use std::ffi::OsString;

use clap::builder::ValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command, Id, Parser};

/// A hidden flag that [`parse`] appends. It overrides the empty lists, which is clap's only way to drop a flag's values.
const DROP_EMPTY_LISTS: &str = "drop-empty-lists";

/// Parses a command line, program name first.
///
/// # Errors
/// The command line is invalid, or asks for the help or the version.
pub fn parse<P: Parser>(mut arguments: Vec<OsString>) -> Result<P, clap::Error> {
    let Some(given) = given::<P>(&arguments) else {
        return P::try_parse_from(arguments);
    };
    let command = dropping_empty_lists(P::command(), &given, &mut arguments);
    P::from_arg_matches(&command.try_get_matches_from(arguments)?)
}

/// The flags that a command line and the environment set, up to the first invalid one. Lists have raw values, and include the
/// empty ones. `None` if the command line asks for the help or the version.
#[must_use]
pub fn given<P: Parser>(arguments: &[OsString]) -> Option<ArgMatches> {
    let command = with_raw_lists(P::command()).ignore_errors(true);
    command.try_get_matches_from(arguments).ok()
}

fn with_raw_lists(command: Command) -> Command {
    let raw = |flag: Arg| match flag.get_value_delimiter() {
        Some(_) => flag.value_parser(ValueParser::os_string()),
        None => flag,
    };
    command.mut_args(raw).mut_subcommands(with_raw_lists)
}

fn dropping_empty_lists(command: Command, given: &ArgMatches, arguments: &mut Vec<OsString>) -> Command {
    if let Some((name, given)) = given.subcommand() {
        return command.mut_subcommand(name, |chosen| dropping_empty_lists(chosen, given, arguments));
    }
    let is_empty = |id: &Id| given.get_raw(id.as_str()).is_some_and(|values| values.eq([""]));
    let lists = command
        .get_arguments()
        .filter(|flag| flag.get_value_delimiter().is_some());
    let empty: Vec<Id> = lists.map(|flag| flag.get_id().clone()).filter(is_empty).collect();
    if empty.is_empty() {
        return command;
    }
    arguments.push(format!("--{DROP_EMPTY_LISTS}").into());
    let unset = |flag: Arg| {
        flag.value_parser(ValueParser::os_string())
            .env(None)
            .default_value(None)
    };
    let command = empty
        .iter()
        .fold(command, |command, id| command.mut_arg(id, unset));
    let dropping = Arg::new(DROP_EMPTY_LISTS)
        .long(DROP_EMPTY_LISTS)
        .action(ArgAction::SetTrue);
    command.arg(dropping.hide(true).overrides_with_all(empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Parser)]
    enum Program {
        Run {
            #[arg(long, value_delimiter = ',', default_value = "default")]
            names: Vec<String>,
            #[arg(long, value_delimiter = ',')]
            numbers: Vec<u8>,
        },
    }

    fn lists(flags: &[&str]) -> Result<(Vec<String>, Vec<u8>), clap::Error> {
        let arguments = ["program", "run"].iter().chain(flags).map(Into::into);
        let Program::Run { names, numbers } = parse(arguments.collect())?;
        Ok((names, numbers))
    }

    #[test]
    fn an_empty_value_is_an_empty_list_of_any_type_and_replaces_the_default() {
        for flags in [&["--names=", "--numbers="][..], &["--numbers", "", "--names", ""]] {
            assert_eq!(lists(flags).unwrap(), (vec![], vec![]), "{flags:?}");
        }
        assert_eq!(lists(&["--numbers="]).unwrap().0, ["default"]);
        assert_eq!(
            lists(&["--names=", "--numbers=1,2"]).unwrap(),
            (vec![], vec![1, 2])
        );
        assert_eq!(lists(&["--names=a,"]).unwrap().0, ["a", ""]);
    }

    #[test]
    fn errors_and_the_help_are_those_of_the_program() {
        for (flag, expected) in [
            ("--numbers=1,", "--numbers"),
            ("--other", "--other"),
            ("--help", "[default: default]"),
        ] {
            let text = lists(&["--names=", flag]).unwrap_err().to_string();
            assert!(
                text.contains(expected) && !text.contains(DROP_EMPTY_LISTS),
                "{text}"
            );
        }
        for arguments in [&["program"][..], &["program", "other"]] {
            parse::<Program>(arguments.iter().map(Into::into).collect()).unwrap_err();
        }
    }
}
