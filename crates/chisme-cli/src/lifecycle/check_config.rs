//! `chisme check`: validates the settings of an agent without starting it.

use std::ffi::OsString;
use std::process::ExitCode;

use chisme_terminal::{Table, complain, out, stdout_has_colours};

use super::configuration::Configuration;
use super::node_builder::{builder, resolve_advertised, start_error};
use crate::config::cookie::in_use::Cookies;
use crate::config::settings::Settings;
use crate::config::tokens::Tokens;
use crate::config::{flags, warnings};

/// Validates the agent's settings and prints each with its origin.
pub(crate) fn check(argv: &[OsString]) -> anyhow::Result<ExitCode> {
    let mut settings = Settings::load(argv)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(resolve_advertised(&mut settings))?;
    let cookies = Cookies::read(&settings.cookie, &settings.args)?;
    let configuration = Configuration::of(&settings)?;
    builder(&settings, &cookies).check().map_err(|error| start_error(&settings, &error))?;
    let mut table = Table::new(stdout_has_colours(), &["SETTING", "VALUE", "FROM"]);
    for setting in flags::settings() {
        let key = setting.get_id().as_str();
        if key == "cookie" {
            // Use the loaded cookie's origin, which may be a default file rather than a setting.
            let origin = cookies.primary.origin.clone();
            table.add_row([key.into(), "(secret)".into(), origin.into()]);
            continue;
        }
        let Some(mut value) = settings.text(key) else { continue };
        if key == "connect" && !settings.seeds.is_empty() {
            // Format the seeds with `Display`, which hides command arguments in case they contain
            // secrets.
            value = settings.seeds.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        }
        let value = if setting.is_hide_env_values_set() { "(secret)".to_owned() } else { value };
        let origin = settings.sources.origin(key).to_string();
        table.add_row([key.into(), value.into(), origin.into()]);
    }
    out(&format!("{}\n", table.render()))?;
    let mut warnings = cookies.warnings();
    warnings.extend(configuration.warnings);
    warnings.extend(warnings::foreign_addresses(&settings));
    if let Some(path) = &settings.args.http_token_file {
        warnings.extend(Tokens::read(path).problems);
    }
    for warning in warnings {
        complain(&format!("warning: {warning}"));
    }
    Ok(ExitCode::SUCCESS)
}
