//! Removes secret environment variables from child processes: services, message handlers and health
//! checks.

use std::process::Command;
use std::sync::LazyLock;

use super::flags;

/// The environment variables of secret settings, which are those marked with `hide_env_values`.
static SECRET_VARIABLES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut variables = Vec::new();
    for setting in flags::settings() {
        if setting.is_hide_env_values_set() {
            variables.push(flags::variable(setting.get_id().as_str()));
        }
    }
    variables
});

/// Prevents a child process from inheriting secrets such as `CHISME_COOKIE`, which would let it
/// join the cluster.
pub(crate) fn remove_secrets(command: &mut Command) {
    for variable in SECRET_VARIABLES.iter() {
        command.env_remove(variable);
    }
}
