//! Defines the subcommands of `chisme tags`.

use clap::Subcommand;

use super::values;

/// The subcommands of `chisme tags`.
#[derive(Debug, Subcommand)]
pub(crate) enum TagsCommand {
    /// Add or update tags on this node. Other tags are kept unless --replace is given.
    #[command(after_help = "Examples:\n  chisme tags set zone=eu-1 rack=b7\n  \
        chisme tags set --replace zone=eu-1")]
    Set {
        /// Remove all other tags.
        #[arg(long)]
        replace: bool,
        /// Tags to set, such as zone=eu-1.
        #[arg(value_name = "KEY=VALUE", required = true, value_parser = values::pair)]
        tags: Vec<(String, String)>,
    },
    /// List this node's tags. Use `chisme members --json` for the tags of other members.
    #[command(after_help = "Example:\n  chisme tags list --json")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Remove tags from this node.
    #[command(after_help = "Example:\n  chisme tags unset zone")]
    Unset {
        /// Keys of the tags to remove.
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
}
