//! The program `chisme-sim`: simulates whole clusters under virtual time, on the terminal and in a browser.
//!
//! The simulator itself is the library `chisme-sim`, and the page is in `chisme-playground`.

// The modules, from the bottom up. Each imports only lower layers (`tests/architecture`).

// Layer 1: what the user asks for.
mod args; // the command line
mod interrupt; // Ctrl-C

// Layer 2: the input.
mod scenarios; // finds scenarios by name, folder or path, and reads them

// Layer 3: the output.
mod output; // tables, progress bars and reports

// Layer 4: the commands.
mod commands;

use std::process::ExitCode;

use chisme_terminal::{exit_code, out_if_read};
use clap::Parser;

use crate::args::{Cli, Command};
use crate::commands::{list, play, replay, run, swarm};
use crate::scenarios::load;

/// A large simulation mostly waits for memory. This allocator asks the kernel for huge pages, which shortens each wait.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    exit_code(run_command(Cli::parse().command))
}

fn run_command(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Play(args) => play::play(&args),
        Command::Run(args) => run::run(&args),
        Command::List(args) => list::list(&args),
        Command::Show { scenario, scenario_dir } => {
            out_if_read(&load::text(&scenario, scenario_dir.dir.as_deref())?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Replay(args) => replay::replay(&args),
        Command::Swarm(args) => swarm::run(&args, &interrupt::stop_on_interrupt()?),
    }
}
