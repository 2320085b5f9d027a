//! Parses the command line and dispatches to the subcommand.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use chisme::ServiceStatus;
use chisme_terminal::{complain, complain_lines, describe_failure, exit_code, out};
use clap::FromArgMatches;
use tracing::Level;

use crate::api::messages::PublishRequest;
use crate::api::services::StatusChange;
use crate::client::commands::{
    connect, events, keys, leaders, members, messages, reload, run, services, status, tags, wait,
    watch,
};
use crate::client::connection::{exit_status, find_agent};
use crate::config::cookie::generate::{generate, random_line};
use crate::config::flags::{
    self, Cli, Command, KeysCommand, MaintenanceCommand, ServicesCommand, TagsCommand, Target,
};
use crate::config::settings::origin::Sources;
use crate::demo;
use crate::lifecycle::{check_config, start};
use crate::logging::notices::{flush_notices, notice, prefix};
use crate::process::pid1;
use crate::process::supervisor::{self, Program};

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let mut argv: Vec<OsString> = std::env::args_os().collect();
    let matches = match flags::parse(&argv) {
        Ok(matches) => matches,
        Err(error) if flags::wrong_key(&error).is_some() => {
            return exit_code(Err(Sources::new(&argv).wrong_value(&error).into()));
        }
        Err(error) => error.exit(),
    };
    let Cli { target, command } =
        Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if matches!(command, Command::Agent(_) | Command::Check(_)) {
        argv = match flags::hide_cookie(argv) {
            Ok(argv) => argv,
            Err(error) => return exit_code(Err(error)),
        };
    }
    if matches!(command, Command::Agent(_))
        && let Some(status) = pid1::run_as_init()
    {
        return status;
    }
    // A process that waits to print its error keeps its job, and its service manager waits too.
    let must_not_wait =
        matches!(command, Command::Agent(_) | Command::Run(_) | Command::Supervise { .. });
    let error = match dispatch(command, &target, &argv) {
        Ok(code) => {
            flush_notices();
            return code;
        }
        Err(error) => error,
    };
    let (message, code) = describe_failure(&error);
    let message = format!("{}{message}", prefix(Level::ERROR));
    if must_not_wait {
        message.lines().for_each(notice);
        flush_notices();
    } else {
        flush_notices();
        complain_lines(&message);
    }
    code
}

fn dispatch(command: Command, target: &Target, argv: &[OsString]) -> anyhow::Result<ExitCode> {
    match command {
        Command::Agent(_) => start::run(argv),
        Command::Check(_) => check_config::check(argv),
        Command::Demo => demo::run(),
        Command::Supervise { parent, exec, leader, command } => {
            let program = if leader { Program::Leader } else { Program::Service };
            if exec {
                return supervisor::exec_program(parent, program, &command);
            }
            supervisor::supervise(parent, program, &command)
        }
        Command::Cookie { print: true, .. } => {
            out(&random_line()?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Cookie { output, print: false } => {
            // On stdout, `CHISME_COOKIE=$(chisme cookie)` would make the path the secret.
            let path = generate(output)?;
            complain(&format!(
                "created {}: copy it to every node, or use --print to get a cookie on stdout",
                path.display()
            ));
            Ok(ExitCode::SUCCESS)
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut flags::definition(), "chisme", &mut script);
            out(&String::from_utf8(script)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Man { dir } => {
            let problem = format!("cannot write man pages to {}", dir.display());
            std::fs::create_dir_all(&dir).context(problem.clone())?;
            clap_mangen::generate_to(flags::definition(), &dir).context(problem)?;
            Ok(ExitCode::SUCCESS)
        }
        command => tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(run_client_command(command, target)),
    }
}

/// Runs a command that queries a running agent.
async fn run_client_command(command: Command, target: &Target) -> anyhow::Result<ExitCode> {
    // These commands can wait for an agent to start, so dispatch them before looking for one.
    match command {
        Command::Run(args) => return run::run(&args, target).await,
        Command::Wait(args) => return wait::wait(&args, target).await,
        Command::Services { command: Some(ServicesCommand::Register(args)), .. } => {
            return services::register(&args, target).await;
        }
        _ => {}
    }
    let agent = find_agent(target)?;
    match command {
        Command::Connect { peer } => connect::connect(&agent, &peer).await,
        Command::Nodes => members::nodes(&agent).await,
        Command::Members(args) => members::members(&agent, &args).await,
        Command::Leaders { json } => leaders::list(&agent, json).await,
        Command::Watch => watch::watch(&agent).await,
        Command::Events { json } => events::events(&agent, json).await,
        Command::Publish { topic, data } => {
            messages::publish(&agent, &topic, PublishRequest { data }).await
        }
        Command::Subscribe(args) => messages::subscribe(&agent, &args).await,
        Command::Ping { name } => members::ping(&agent, &name).await,
        Command::Forget { name: Some(name), .. } => exit_status(agent.forget(&name).await),
        Command::Forget { name: None, down_for } => {
            members::forget_all(&agent, down_for.unwrap_or(Duration::MAX)).await
        }
        Command::Leave => exit_status(agent.leave().await),
        Command::Refresh => exit_status(agent.refresh().await),
        Command::Reload { json } => reload::reload(&agent, json).await,
        Command::Maintenance { command } => exit_status(match command {
            MaintenanceCommand::On { reason } => {
                agent.start_maintenance(&reason.unwrap_or_default()).await
            }
            MaintenanceCommand::Off => agent.end_maintenance().await,
        }),
        Command::Status { json } => status::status(&agent, json).await,
        Command::Keys { command: None, json } => keys::list::list(&agent, json).await,
        Command::Keys { command: Some(command), .. } => match command {
            KeysCommand::Rotate { cookie_file, timeout, without_missing } => {
                keys::rotate::rotate(agent, cookie_file.as_deref(), timeout, without_missing).await
            }
            KeysCommand::Revoke { key: Some(key), without_missing, .. } => {
                keys::revoke::revoke(&agent, key, without_missing).await
            }
            KeysCommand::Revoke { key: None, cookie_file, without_missing, .. } => {
                let keep = cookie_file.expect("clap requires it for --others");
                keys::revoke::revoke_others(&agent, &keep, without_missing).await
            }
        },
        Command::Tags { command: None, json } => tags::list(&agent, json).await,
        Command::Tags { command: Some(command), .. } => match command {
            TagsCommand::Set { replace, tags } => tags::set(&agent, tags, replace).await,
            TagsCommand::Unset { keys } => tags::unset(&agent, &keys).await,
        },
        Command::Services { command: None, json } => services::list(&agent, json).await,
        Command::Services { command: Some(command), .. } => match command {
            ServicesCommand::Status { name, status } => {
                let change = StatusChange { status, until_restart: false };
                exit_status(agent.set_status(&name, &change, None).await)
            }
            ServicesCommand::Drain { name, until_restart } => {
                let change = StatusChange { status: ServiceStatus::Draining, until_restart };
                exit_status(agent.set_status(&name, &change, None).await)
            }
            ServicesCommand::Deregister { name } => {
                exit_status(agent.deregister(&name, None).await)
            }
            ServicesCommand::Register(_) => unreachable!("handled above"),
        },
        Command::Instances { name, json, watch: false } => {
            services::instances(&agent, &name, json).await
        }
        Command::Instances { name, json, watch: true } => {
            services::watch_instances(&agent, &name, json).await
        }
        Command::Agent(_)
        | Command::Check(_)
        | Command::Demo
        | Command::Supervise { .. }
        | Command::Cookie { .. }
        | Command::Completions { .. }
        | Command::Man { .. }
        | Command::Run(_)
        | Command::Wait(_) => unreachable!("handled before"),
    }
}
