//! The program `chisme`: an agent that runs in the foreground, commands that query a running agent,
//! and a demo.
//!
//! `args` defines the command line, with all settings of the agent. `settings` and `config_file` read and check them, with the
//! help of `cookie`, `names` and `host_addresses`. `agent` runs a node with them. `runtime` is the directory where commands
//! find the agents, and `api` the HTTP API between them. `discovery` adds what Prometheus and Traefik ask, and `dns` answers questions by DNS. `check` tells whether a service works, within a `timeout`. `commands` has the client
//! commands. `listener` shares a socket fairly between its clients, `panics` decides what a panic costs, `init` does the duties of process 1 in a container, `interrupt` waits for
//! signals that end a command, and `guard` stands
//! between `chisme run` and its program. `child` keeps secrets from child processes. The cluster protocol is in the library `chisme`.

mod agent;
mod api;
mod client;
mod config;
mod daemon;
mod demo;
mod dns;
#[doc(hidden)]
pub mod fuzzing;
mod http;
mod listener;
mod logging;
mod process;
mod runtime_dir;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context;
use chisme::ServiceStatus;
use chisme_terminal::{exit_code, out};
use clap::FromArgMatches;

use crate::api::wire::{PublishRequest, StatusChange};
use crate::client::commands;
use crate::config::cookie::sources;
use crate::config::flags::{self, Cli, Command, KeysCommand, ServicesCommand, TagsCommand, Target};
use crate::config::settings::Sources;
use crate::process::{pid1, supervisor};

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().collect();
    let matches = match flags::parse(&words) {
        Ok(matches) => matches,
        Err(error) if flags::wrong_key(&error).is_some() => {
            return exit_code(Err(Sources::new(&words).wrong_value(&error).into()));
        }
        Err(error) => error.exit(),
    };
    let Cli { target, command } =
        Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if matches!(command, Command::Agent(_))
        && let Some(status) = pid1::run_child_of_process_1()
    {
        return status;
    }
    exit_code(run(command, &target, &words))
}

fn run(command: Command, target: &Target, words: &[OsString]) -> anyhow::Result<ExitCode> {
    match command {
        Command::Agent(_) => crate::daemon::start::run(words),
        Command::Check(_) => crate::daemon::start::check(words),
        Command::Demo => demo::run(),
        Command::Guard { parent, becomes: true, command } => {
            supervisor::become_program(parent, &command)
        }
        Command::Guard { parent, becomes: false, command } => supervisor::guard(parent, &command),
        Command::Cookie { output } => {
            let path = sources::make(output)?;
            out(&format!("{}\n", path.display()))?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut flags::definition(), "chisme", &mut script);
            out(&String::from_utf8(script)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Man { dir } => {
            let problem = format!("cannot write manual pages to {}", dir.display());
            std::fs::create_dir_all(&dir).context(problem.clone())?;
            clap_mangen::generate_to(flags::definition(), &dir).context(problem)?;
            Ok(ExitCode::SUCCESS)
        }
        command => tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(ask(command, target)),
    }
}

/// Runs a command that queries a running agent.
async fn ask(command: Command, target: &Target) -> anyhow::Result<ExitCode> {
    // These also work before there is an agent.
    match command {
        Command::Run(args) => return commands::run(&args, target).await,
        Command::Wait(args) => return commands::wait(&args, target).await,
        Command::Services { command: Some(ServicesCommand::Register(args)), .. } => {
            return commands::services::register(&args, target).await;
        }
        _ => {}
    }
    let agent = commands::client(target)?;
    match command {
        Command::Connect { peer } => commands::connect(&agent, &peer).await,
        Command::Nodes => commands::nodes(&agent).await,
        Command::Members { json } => commands::members(&agent, json).await,
        Command::Watch => commands::watch(&agent).await,
        Command::Events { json } => commands::events(&agent, json).await,
        Command::Publish { latest, topic, data } => {
            commands::publish(&agent, &topic, PublishRequest { data, latest }).await
        }
        Command::Subscribe(args) => commands::subscribe(&agent, &args).await,
        Command::Ping { name } => commands::ping(&agent, &name).await,
        Command::Forget { name } => commands::changed(agent.forget(&name).await),
        Command::Leave => commands::changed(agent.leave().await),
        Command::Refresh => commands::changed(agent.refresh().await),
        Command::Status { json } => commands::status(&agent, json).await,
        Command::Keys { command: None, json } => {
            crate::client::commands::keys::steps::list(&agent, json).await
        }
        Command::Keys { command: Some(command), .. } => match command {
            KeysCommand::Rotate { cookie_file, timeout, without_missing } => {
                commands::rotate(agent, cookie_file.as_deref(), timeout, without_missing).await
            }
            KeysCommand::List { json } => {
                crate::client::commands::keys::steps::list(&agent, json).await
            }
            KeysCommand::Revoke { key: Some(key), without_missing, .. } => {
                crate::client::commands::keys::steps::revoke(&agent, key, without_missing).await
            }
            KeysCommand::Revoke { key: None, without_missing, .. } => {
                crate::client::commands::keys::steps::revoke_others(&agent, without_missing).await
            }
        },
        Command::Tags { command } => match command {
            TagsCommand::Set { replace, tags } => commands::tags::set(&agent, tags, replace).await,
            TagsCommand::List { json } => commands::tags::list(&agent, json).await,
            TagsCommand::Unset { keys } => commands::tags::unset(&agent, &keys).await,
        },
        Command::Services { command: None, json } => commands::services::list(&agent, json).await,
        Command::Services { command: Some(command), .. } => match command {
            ServicesCommand::Status { name, status } => {
                let change = StatusChange { status, until_restart: false };
                commands::changed(agent.set_status(&name, &change, None).await)
            }
            ServicesCommand::Drain { name, until_restart } => {
                let change = StatusChange { status: ServiceStatus::Draining, until_restart };
                commands::changed(agent.set_status(&name, &change, None).await)
            }
            ServicesCommand::Deregister { name } => {
                commands::changed(agent.deregister(&name, None).await)
            }
            ServicesCommand::Register(_) => unreachable!("handled above"),
        },
        Command::Instances { name, json, watch: false } => {
            commands::services::instances(&agent, &name, json).await
        }
        Command::Instances { name, json, watch: true } => {
            commands::services::watch_instances(&agent, &name, json).await
        }
        Command::Agent(_)
        | Command::Check(_)
        | Command::Demo
        | Command::Guard { .. }
        | Command::Cookie { .. }
        | Command::Completions { .. }
        | Command::Man { .. }
        | Command::Run(_)
        | Command::Wait(_) => unreachable!("handled before"),
    }
}
