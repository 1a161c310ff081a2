//! Turns the command line, the environment and the configuration file into validated settings.
//!
//! Many flags are named as in kube-apiserver. Most flags can also be set by an environment variable (`DRYDOCK_SECURE_PORT` for
//! `--secure-port`) or, for a server, by a field of the file named by `--config`. A flag overrides the environment, which
//! overrides the file, which overrides the default. The binary defines its own subcommands, and passes their type to [`parse`].

mod admission;
mod audit;
mod error;
mod etcd;
mod file;
mod flags;
mod settings;
mod storage;
mod values;

use std::{ffi::OsString, path::Path};

use clap::Parser;

pub use self::{
    error::ConfigError,
    flags::{ServeFlags, ServerFlags},
    settings::{
        BackupSchedule, CertificateFiles, EtcdConfig, EtcdFiles, ServeConfig, ServerConfig, StorageConfig,
    },
    storage::{BackupTarget, StorageCommand, StorageFlags},
    values::Durability,
};

/// A command line whose flags may also be set in a configuration file.
pub trait CommandLine: Parser {
    /// The file that `--config` names.
    fn config_file(&self) -> Option<&Path>;
}

/// Parses a command line, program name first, together with the environment and the configuration file.
pub fn parse<L: CommandLine>(mut arguments: Vec<OsString>) -> Result<L, ConfigError> {
    let line = L::try_parse_from(&arguments).map_err(ConfigError::Flags)?;
    let (Some(path), Some(matches)) = (line.config_file(), drydock_connect::flags::given::<L>(&arguments))
    else {
        return Ok(line);
    };
    let program = L::command();
    for (flag, value) in file::read(path, &program)? {
        // The file sets only flags that are neither on the command line nor in the environment.
        if file::is_default(&program, &matches, &flag) {
            arguments.push(format!("--{flag}={value}").into());
        }
    }
    L::try_parse_from(arguments).map_err(|error| file::invalid(path, &error))
}

#[cfg(test)]
mod tests;
