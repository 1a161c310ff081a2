//! Names, times, commands and advice in the messages that people read.

pub mod hints;
pub mod names;
pub mod plain_names;
pub mod shell;
pub mod times;
