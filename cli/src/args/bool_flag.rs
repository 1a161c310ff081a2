//! Boolean flags as kubectl reads them: `--flag`, `--flag=true`, `--flag=false`. If a flag is repeated, its last value counts.

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction};

/// Extends clap's `Arg` with methods to use in `#[arg(...)]`.
pub(crate) trait BoolFlag {
    /// Makes this a flag for a `bool` field, false by default.
    fn switch(self) -> Self;
    /// Makes this a flag for an `Option<bool>` field, where it matters whether the flag was given.
    fn optional_switch(self) -> Self;
}

impl BoolFlag for Arg {
    fn switch(self) -> Self {
        self.optional_switch()
            .default_value("false")
            .hide_default_value(true)
    }

    fn optional_switch(self) -> Self {
        let id = self.get_id().clone();
        self.action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_name("BOOL")
            .value_parser(BoolishValueParser::new())
            .hide_possible_values(true)
            .overrides_with(id)
    }
}
