//! Prints a crate's public API, one item per line. `.ci/api` runs this program.
//!
//! The `public-api` crate renders the items. Rustdoc's JSON does not inline items from other
//! crates, so the listing ends with the items that the crate re-exports from `chisme-proto`.

use std::collections::HashSet;
use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use rustdoc_types::{Crate, FORMAT_VERSION, ItemEnum, Struct, StructKind, Type, TypeAlias};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const PROTO: &str = "chisme_proto";

/// The auto traits to list. The others vary with the compiler and dependency versions.
const AUTO_TRAITS: [&str; 3] = ["Send", "Sync", "Unpin"];

/// Unstable marker traits that the standard derives implement.
const HIDDEN_TRAITS: [&str; 2] = ["StructuralPartialEq", "TrivialClone"];

fn main() -> ExitCode {
    if let Err(error) = run() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run() -> Result<()> {
    let file = env::args().nth(1).ok_or("usage: list-public-api target/doc/CRATE.json")?;
    let file = Path::new(&file);
    let scratch_file = file.with_extension("pruned.json");

    let library = load(file)?;
    let names = reexported_names(&library);
    print(library, &scratch_file)?;
    if !names.is_empty() {
        let mut proto = load(&file.with_file_name(format!("{PROTO}.json")))?;
        retain_exports(&mut proto, &names);
        print(proto, &scratch_file)?;
    }
    Ok(())
}

fn load(file: &Path) -> Result<Crate> {
    let text = fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    let json: serde_json::Value = serde_json::from_str(&text)?;
    let format: u32 = serde_json::from_value(json["format_version"].clone())?;
    if format != FORMAT_VERSION {
        let message = format!(
            "this toolchain writes rustdoc JSON format {format}, expected {FORMAT_VERSION}: set \
             RUSTUP_TOOLCHAIN as in .github/workflows/ci.yml, or upgrade the dependencies in \
             .ci/public-api/Cargo.toml"
        );
        return Err(message.into());
    }
    Ok(serde_json::from_str(&text)?)
}

/// Returns the names of the `chisme-proto` items that `library` re-exports or aliases.
fn reexported_names(library: &Crate) -> HashSet<String> {
    let mut names = HashSet::new();
    for item in library.index.values() {
        let target = match &item.inner {
            ItemEnum::Use(export) => export.id,
            ItemEnum::TypeAlias(TypeAlias { type_: Type::ResolvedPath(path), .. }) => Some(path.id),
            _ => None,
        };
        if let Some(summary) = target.and_then(|id| library.paths.get(&id))
            && let [krate, .., name] = summary.path.as_slice()
            && krate == PROTO
        {
            names.insert(name.clone());
        }
    }
    names
}

/// Removes every submodule, and every `pub use` whose name is not in `names`, so that their items
/// are not listed.
fn retain_exports(krate: &mut Crate, names: &HashSet<String>) {
    krate.index.retain(|_, item| match &item.inner {
        ItemEnum::Use(export) => names.contains(&export.name),
        ItemEnum::Module(module) => module.is_crate,
        _ => true,
    });
}

fn print(mut krate: Crate, scratch_file: &Path) -> Result<()> {
    prune_trait_impls(&mut krate);
    hide_private_modules(&mut krate);
    // `public-api` only accepts its input as a file.
    fs::write(scratch_file, serde_json::to_vec(&krate)?)?;
    let api = public_api::Builder::from_rustdoc_json(scratch_file)
        .omit_blanket_impls(true)
        .include_function_parameter_names(true)
        .build()?;
    for item in api.items() {
        println!("{item}{}", annotation(&krate.index[&item.id()].inner));
    }
    Ok(())
}

/// Removes impls of the traits that the listing omits. Also removes the methods of all other trait
/// impls, since the trait already determines their signatures.
fn prune_trait_impls(krate: &mut Crate) {
    let mut pruned = HashSet::new();
    for item in krate.index.values() {
        let ItemEnum::Impl(block) = &item.inner else { continue };
        let Some(implemented) = &block.trait_ else { continue };
        let name = implemented.path.as_str();
        if HIDDEN_TRAITS.contains(&name) || (block.is_synthetic && !AUTO_TRAITS.contains(&name)) {
            pruned.insert(item.id);
        }
        for member in block.items.iter().filter_map(|id| krate.index.get(id)) {
            if matches!(member.inner, ItemEnum::Function(_)) {
                pruned.insert(member.id);
            }
        }
    }
    krate.index.retain(|id, _| !pruned.contains(id));
}

/// Shortens paths into our crates to `crate::Name`, so that moving a type between private modules
/// does not change the listing.
fn hide_private_modules(krate: &mut Crate) {
    for summary in krate.paths.values_mut() {
        if let [first, .., last] = summary.path.as_slice()
            && first.starts_with("chisme")
        {
            summary.path = vec![first.clone(), last.clone()];
        }
    }
}

/// Describes properties that affect compatibility but are not rendered by `public-api`.
fn annotation(item: &ItemEnum) -> String {
    match item {
        ItemEnum::Struct(Struct {
            kind: StructKind::Plain { has_stripped_fields: true, .. },
            ..
        }) => " /* private fields */".to_owned(),
        ItemEnum::Function(function) if !function.has_body => " /* required */".to_owned(),
        ItemEnum::Constant { const_, .. } => {
            format!(" = {}", const_.value.as_ref().unwrap_or(&const_.expr))
        }
        _ => String::new(),
    }
}
