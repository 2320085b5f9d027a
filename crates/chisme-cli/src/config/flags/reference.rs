//! Generates the book's tables of commands and settings from the command-line definition.
//!
//! `UPDATE_EXPECT=1 cargo test --lib reference` updates the pages.

use std::fs;

use clap::{Arg, Command};
use expect_test::expect_file;

use super::{definition, flag, settings};

const START: &str = "<!-- generated -->\n";
const END: &str = "<!-- end of generated -->";

#[test]
fn book_lists_each_setting() {
    let mut table = String::from("| flag | meaning |\n|---|---|\n");
    for setting in settings() {
        let id = setting.get_id();
        let has_value = setting.get_action().takes_values();
        assert!(has_value, "{id}: a file could not set it; write it like `lifelines`");
        if setting.is_hide_set() {
            continue;
        }
        let mut meaning = setting.get_help().expect("the setting has help text").to_string();
        if let [default] = setting.get_default_values() {
            meaning += &format!(" [default: {}]", default.to_string_lossy());
        }
        table += &row(&format!("{} {}", flag(id.as_str()), value_name(&setting)), &meaning);
    }
    expect_page("settings.md", &table);
}

#[test]
fn book_lists_each_command() {
    let mut table = String::from("| command | purpose |\n|---|---|\n");
    add_subcommands(&definition(), "chisme", &mut table);
    expect_page("commands.md", &table);
}

fn add_subcommands(parent: &Command, prefix: &str, table: &mut String) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = format!("{prefix} {}", command.get_name());
        let purpose = command.get_about().expect("the command has a description").to_string();
        *table += &row(&usage(&name, command), &purpose);
        add_subcommands(command, &name, table);
    }
}

/// Formats a command's usage line. Agent settings are omitted because they have their own page.
fn usage(name: &str, command: &Command) -> String {
    let mut usage = name.to_owned();
    if ["agent", "check"].contains(&command.get_name()) {
        return usage + " [SETTINGS]";
    }
    for option in command.get_arguments().filter(|option| !option.is_hide_set()) {
        let Some(long) = option.get_long() else { continue };
        if option.is_required_set() {
            usage += &format!(" --{long} {}", value_name(option));
        } else {
            usage += &format!(" [--{long}]");
        }
    }
    for argument in command.get_positionals() {
        usage += if argument.is_last_set() { " -- " } else { " " };
        usage += value_name(argument);
    }
    usage
}

fn value_name(argument: &Arg) -> &str {
    &argument.get_value_names().expect("the argument takes a value")[0]
}

fn row(code: &str, text: &str) -> String {
    format!("| `{}` | {} |\n", code.replace('|', "\\|"), text.replace('|', "\\|"))
}

fn expect_page(name: &str, table: &str) {
    let path = format!("{}/../chisme-book/src/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(&path).expect("the page exists");
    let (before, rest) = page.split_once(START).expect("the start marker");
    let (_, after) = rest.split_once(END).expect("the end marker");
    expect_file![path].assert_eq(&format!("{before}{START}\n{table}\n{END}{after}"));
}
