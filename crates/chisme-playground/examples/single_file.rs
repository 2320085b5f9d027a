//! The last step of the `build` script: reads the packed WebAssembly module from stdin, and prints
//! the page.

use std::io::{self, Write};

fn main() -> io::Result<()> {
    let module = io::read_to_string(io::stdin())?;
    io::stdout().write_all(chisme_playground::single_file(&module).as_bytes())
}
