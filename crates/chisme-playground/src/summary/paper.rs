//! Shows the results of a paper beside those of the scenario that repeats it.

use chisme_sim::report::Comparison;
use maud::{Html, html};

pub(crate) fn compare(comparisons: &[Comparison<'_>]) -> Html {
    html! {
        @for Comparison { what, theirs, ours, note, .. } in comparisons {
            h3 { (what) }
            dl.paper {
                dt { "Paper" }
                dd { (theirs) }
                dt { "chisme" }
                dd { @for (index, figure) in ours.iter().enumerate() { @if index > 0 { br; } (figure) } }
            }
            p.notes { (note) }
        }
    }
}
