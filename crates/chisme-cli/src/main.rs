//! The entry point of the `chisme` binary. The code is in the library, so that fuzz targets can
//! call it.

fn main() -> std::process::ExitCode {
    chisme_cli::main()
}
