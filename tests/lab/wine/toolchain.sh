# Sets up cross-compilation with MinGW and testing under Wine. Source it with $target set to Cargo's
# target directory, and $work to a scratch directory.

windows=x86_64-pc-windows-gnu
windows_programs=$target/$windows/debug
rustup target add $windows
mkdir -p "$windows_programs"

x86_64-w64-mingw32-gcc -shared -o "$windows_programs/bcryptprimitives.dll" tests/lab/wine/random.c -ladvapi32
export WINEPATH=$windows_programs WINEPREFIX=$work/wine WINEDEBUG=-all CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine

# cargo_windows COMMAND ARGUMENT...: runs cargo for the Windows target.
cargo_windows() { cargo "$1" --quiet --target $windows "${@:2}"; }
