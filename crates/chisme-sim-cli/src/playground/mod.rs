//! The playground: a page on which people break a simulated cluster by hand.
//!
//! The page sends an `experiment` to the `server`, `simulations` runs it, and the page gets its `history`. `page` also
//! makes reports: the same page as a single file, with its history inside. Of the page, `play.js` has the controls,
//! `history.js` the data from the simulator, and `picture.js` the drawings.

mod experiment;
mod history;
mod page;
mod server;
mod simulations;

pub(crate) use page::report;
pub(crate) use server::play;
