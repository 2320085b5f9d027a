//! The commands about keys.

use std::path::PathBuf;
use std::time::Duration;

use chisme::keys::KeyId;
use clap::Subcommand;

/// `chisme keys`
#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Change the cookie of the whole cluster: add a key, use it, and reject all others.
    ///
    /// Each step waits until all members have confirmed it, including those that are down or left in the last minute. If
    /// one does not confirm, the command fails and says what to do. The members save the new cookie in their cookie files.
    /// Those that cannot are listed at the end.
    #[command(after_help = "Examples:\n  chisme keys rotate\n  \
        chisme cookie --output new && chisme keys rotate --cookie-file new")]
    Rotate {
        /// The new cookie; `-` is the standard input. Without this, it is random, and the agent must be able to save it.
        #[arg(long, value_name = "FILE")]
        cookie_file: Option<PathBuf>,
        /// How long each step may take. Members that do not answer are waited for at least 5 seconds.
        #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = super::values::duration)]
        timeout: Duration,
        /// Go on without members that are down, have just left, or do not confirm a step in time. They need the new cookie to come back.
        #[arg(long)]
        without_missing: bool,
    },
    /// List the keys, and how many members use each.
    #[command(after_help = "Example:\n  chisme keys list --json")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Make all members reject a key from now on, because its cookie has leaked or no member uses it any more.
    #[command(
        after_help = "Examples:\n  chisme keys revoke 8157f998\n  chisme keys revoke --others"
    )]
    Revoke {
        /// The id of the key, as `chisme keys` shows it.
        #[arg(value_name = "KEY", required_unless_present = "others")]
        key: Option<KeyId>,
        /// Reject all keys but the one that all members seal with.
        #[arg(long, conflicts_with = "key")]
        others: bool,
        /// Go on although members are down or have just left. They need another cookie to come back.
        #[arg(long)]
        without_missing: bool,
    },
}
