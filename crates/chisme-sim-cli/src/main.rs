//! The `chisme-sim` binary: simulates whole clusters under virtual time, in the terminal or in a
//! browser.
//!
//! The simulator itself is in the `chisme-sim` library, and the web UI is in `chisme-playground`.

// The modules are listed from the lowest layer up. Each may import only from lower layers, as
// checked by `tests/architecture`.

// Layer 1: user input.
mod args; // the command line
mod interrupt; // Ctrl-C

// Layer 2: scenario loading.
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

/// Large simulations are memory-bound, and mimalloc speeds them up by using huge pages.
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
