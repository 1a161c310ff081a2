//! One rule for all comma-separated lists on command lines: `--FLAG=`, or an empty environment variable, is an empty list, and
//! replaces the default. clap's `value_delimiter` would read it as a list of one empty string.

use std::ffi::{OsStr, OsString};

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser, ValueParserFactory};
use clap::{Arg, ArgMatches, Command, Parser};

/// One value of a flag. Declare the flag as `Vec<List<T>>`, so that it may be repeated, and read it with [`items`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List<T>(Vec<T>);

/// The items of all values of a flag.
pub fn items<T: Clone>(lists: &[List<T>]) -> Vec<T> {
    lists.iter().flat_map(|list| &list.0).cloned().collect()
}

/// Parses a [`List`], given the parser of an item. Unlike `FromStr`, it lets the help name the possible items.
#[derive(Debug, Clone)]
pub struct ListOf<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for ListOf<P> {
    type Value = List<P::Value>;

    fn parse_ref(
        &self,
        command: &Command,
        flag: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        let text = StringValueParser::new().parse_ref(command, flag, value)?;
        let items = text.split(',').filter(|_| !text.is_empty());
        let parsed = items.map(|item| self.0.parse_ref(command, flag, item.as_ref()));
        parsed.collect::<Result<_, _>>().map(List)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

impl ValueParserFactory for List<String> {
    type Parser = ListOf<StringValueParser>;

    fn value_parser() -> Self::Parser {
        ListOf(StringValueParser::new())
    }
}

/// The flags that a command line and the environment set, up to the first invalid one. `None` if the command line asks for the
/// help or the version.
pub fn given<P: Parser>(arguments: &[OsString]) -> Option<ArgMatches> {
    P::command()
        .ignore_errors(true)
        .try_get_matches_from(arguments)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Parser)]
    struct Program {
        #[arg(long, default_value = "default")]
        names: Vec<List<String>>,
        #[arg(long, value_parser = ListOf(clap::value_parser!(u8)))]
        numbers: Vec<List<u8>>,
    }

    fn lists(flags: &[&str]) -> Result<(Vec<String>, Vec<u8>), clap::Error> {
        let program = Program::try_parse_from(["program"].iter().chain(flags))?;
        Ok((items(&program.names), items(&program.numbers)))
    }

    #[test]
    fn an_empty_value_is_an_empty_list_of_any_type_and_replaces_the_default() {
        for flags in [&["--names=", "--numbers="][..], &["--numbers", "", "--names", ""]] {
            assert_eq!(lists(flags).unwrap(), (vec![], vec![]), "{flags:?}");
        }
        assert_eq!(lists(&["--numbers="]).unwrap().0, ["default"]);
        assert_eq!(lists(&["--names=a,"]).unwrap().0, ["a", ""]);
    }

    #[test]
    fn a_repeated_flag_adds_to_its_list() {
        assert_eq!(lists(&["--numbers=1,2", "--numbers=3"]).unwrap().1, [1, 2, 3]);
    }

    #[test]
    fn the_error_of_an_item_names_its_flag() {
        let text = lists(&["--numbers=1,"]).unwrap_err().to_string();
        assert!(text.contains("--numbers"), "{text}");
    }
}
