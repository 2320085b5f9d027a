//! Defines the subcommands and flags of `chisme keys`.

use std::path::PathBuf;
use std::time::Duration;

use chisme::keyring::KeyId;
use clap::Subcommand;

/// The subcommands of `chisme keys`.
#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Rotate the cookie across the cluster: add a new key, switch to it, then revoke all other
    /// keys.
    ///
    /// Each step waits for confirmation from every member, including members that are down or left
    /// within the last minute. If a member does not confirm, the command fails and explains how to
    /// recover. Members save the new cookie to their cookie files; if a member cannot, the
    /// command changes nothing unless you supply the cookie with --cookie-file.
    #[command(after_help = "Examples:\n  chisme keys rotate\n  \
        chisme cookie --output new && chisme keys rotate --cookie-file new")]
    Rotate {
        /// File with the new cookie; `-` reads stdin. By default a random cookie is generated, and
        /// every member must be able to save it.
        #[arg(long, value_name = "FILE")]
        cookie_file: Option<PathBuf>,
        /// Timeout for each step. Unresponsive members get at least 5 seconds.
        #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = super::values::duration)]
        timeout: Duration,
        /// Continue without members that are down, have just left, or do not confirm a step in
        /// time. Those members need the new cookie to rejoin.
        #[arg(long)]
        without_missing: bool,
    },
    /// Revoke a key on all members, for example because its cookie has leaked or is no longer used.
    #[command(
        after_help = "Examples:\n  chisme keys revoke 8157f998\n  chisme keys revoke --others --cookie-file new"
    )]
    Revoke {
        /// ID of the key to revoke, as shown by `chisme keys`.
        #[arg(value_name = "KEY", required_unless_present = "others")]
        key: Option<KeyId>,
        /// Revoke all keys except that of --cookie-file. Fails if a member sends with another key.
        #[arg(long, conflicts_with = "key", requires = "cookie_file")]
        others: bool,
        /// File with the cookie that --others keeps; `-` reads stdin. After a leak, use your own
        /// copy of the new cookie, not an agent's cookie file.
        #[arg(long, value_name = "FILE", requires = "others", conflicts_with = "key")]
        cookie_file: Option<PathBuf>,
        /// Continue even if members are down or have just left. Those members need a current cookie
        /// to rejoin.
        #[arg(long)]
        without_missing: bool,
    },
}
