# Sets up cross-compilation with MinGW and testing under Wine. Source it after `use_rust VERSION
# rust-src`, with $work set to a scratch directory.

windows=x86_64-pc-windows-gnu
windows_programs=$CARGO_TARGET_DIR/$windows/debug

# conda-forge has no standard library for this target, so cargo builds it with -Zbuild-std. The two
# startup objects must be compiled by hand.
export RUSTC_BOOTSTRAP=1
rustlib=$(rustc --print sysroot)/lib/rustlib
mkdir -p "$rustlib/$windows/lib" "$windows_programs"
for file in rsbegin rsend; do
    rustc --target $windows --emit obj -o "$rustlib/$windows/lib/$file.o" "$rustlib/src/rust/library/rtstartup/$file.rs"
done

x86_64-w64-mingw32-gcc -shared -o "$windows_programs/bcryptprimitives.dll" tests/lab/wine/random.c -ladvapi32
export WINEPATH=$windows_programs WINEPREFIX=$work/wine WINEDEBUG=-all CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine

# cargo_windows COMMAND ARGUMENT...: runs cargo for the Windows target.
cargo_windows() { cargo "$1" --quiet -Zbuild-std=std,panic_unwind --target $windows "${@:2}"; }
