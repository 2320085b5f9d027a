//! Describes the cause of a Down event, using the simulator's node labels.

use chisme_proto::DownCause;

use crate::world::label;

/// Describes why a member is down, such as `the process exited (reported by n3, confirmed)`. Names
/// the reporter by its label.
pub fn describe_cause(cause: &DownCause) -> String {
    let text = cause.to_string();
    match &cause.reported_by {
        Some(reporter) => text.replace(reporter.as_str(), &label(reporter)),
        None => text,
    }
}
