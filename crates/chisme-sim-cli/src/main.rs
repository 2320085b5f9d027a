//! The program `chisme-sim`: simulates whole clusters under virtual time, on the terminal and in a browser.
//!
//! `args` defines the command line. `files` finds and reads scenarios, and `shipped` has the built-in ones. Each command
//! has a module: `list`, `run`, `replay`, `swarm` and `play`. `print` and `progress` write to the terminal, `report`
//! writes a page, and `again` builds the command that repeats a run. The simulator itself is the library `chisme-sim`.

mod args;
mod commands;
mod interrupt;
mod output;
mod playground;
mod scenarios;

use std::process::ExitCode;

use chisme_terminal::{exit_code, out_if_read};
use clap::Parser;

use crate::args::{Cli, Command};
use crate::commands::{list, replay, run, swarm};
use crate::scenarios::load;

/// A large simulation mostly waits for memory. This allocator asks the kernel for huge pages, which shortens each wait.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    exit_code(run_command(Cli::parse().command))
}

fn run_command(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Play(args) => playground::play(&args),
        Command::Run(args) => run::run(&args),
        Command::List { place } => list::list(place.dir.as_deref()),
        Command::Show { scenario, place } => {
            out_if_read(&load::text(&scenario, place.dir.as_deref())?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Replay(args) => replay::replay(&args),
        Command::Swarm(args) => swarm::run(&args, &interrupt::stop_on_interrupt()?),
    }
}
