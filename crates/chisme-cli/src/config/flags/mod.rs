//! Defines the command line. `commands` lists the subcommands, and the larger command groups have
//! their own modules.
//!
//! `agent` defines the agent's settings, `parser` parses a command line, `values` parses
//! individual values, `hints` suggests fixes, and `hidden_cookie` keeps `--cookie` out of `ps`.

mod agent;
mod commands;
mod hidden_cookie;
mod hints;
mod keys;
mod parser;
#[cfg(test)]
mod reference;
mod run;
mod services;
pub(crate) mod values;

pub(crate) use self::agent::{AgentArgs, EventFormat, RELOADABLE_SETTINGS, settings};
pub(crate) use self::commands::{
    Cli, Command, MaintenanceCommand, MembersArgs, SubscribeArgs, TagsCommand, Target,
};
pub(crate) use self::hidden_cookie::hide_cookie;
pub(crate) use self::hints::similar_setting;
pub(crate) use self::keys::KeysCommand;
pub(crate) use self::parser::{
    definition, flag, is_on_command_line, is_set, parse, remove_secrets, variable, wrong_key,
};
pub(crate) use self::run::{RunArgs, WaitArgs};
pub(crate) use self::services::{RegisterArgs, ServicesCommand};
