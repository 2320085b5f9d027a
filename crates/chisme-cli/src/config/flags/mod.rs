//! The command line. `commands` lists all commands, and each group of commands has a file for its flags.
//!
//! `agent` has the settings of an agent, `parser` reads a command line, and `values` parses single values.

mod agent;
mod commands;
mod keys;
mod parser;
mod run;
mod services;
mod tags;
pub(crate) mod values;

pub(crate) use self::agent::{AgentArgs, EventFormat, RELOADABLE_SETTINGS, settings};
pub(crate) use self::commands::{Cli, Command, SubscribeArgs, Target};
pub(crate) use self::keys::KeysCommand;
pub(crate) use self::parser::{definition, flag, is_set, is_typed, parse, variable, wrong_key};
pub(crate) use self::run::{RunArgs, WaitArgs};
pub(crate) use self::services::{RegisterArgs, ServicesCommand};
pub(crate) use self::tags::TagsCommand;
