//! The commands about tags.

use clap::Subcommand;

use super::values;

/// `chisme tags`
#[derive(Debug, Subcommand)]
pub(crate) enum TagsCommand {
    /// Add tags, or change their values. Other tags stay, unless --replace is given.
    #[command(after_help = "Examples:\n  chisme tags set zone=eu-1 rack=b7\n  \
        chisme tags set --replace zone=eu-1")]
    Set {
        /// Remove all other tags.
        #[arg(long)]
        replace: bool,
        /// A key and its value.
        #[arg(value_name = "KEY=VALUE", required = true, value_parser = values::pair)]
        tags: Vec<(String, String)>,
    },
    /// List the tags of the agent's node. `chisme members --json` has those of the others.
    #[command(after_help = "Example:\n  chisme tags list --json")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Remove tags.
    #[command(after_help = "Example:\n  chisme tags unset zone")]
    Unset {
        /// The keys of the tags.
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
}
