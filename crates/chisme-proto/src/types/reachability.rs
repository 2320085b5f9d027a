//! Whether a member's services are reachable from this node.

use super::numbered;

numbered! {
    /// Whether a member answers this node at the address at which its services are offered.
    ///
    /// Only members with services are checked. Each node has its own result, and does not spread
    /// it.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Reachability {
        /// The member has answered there, or it has only this address and no probe has failed.
        #[default]
        Reachable = 0 "reachable",
        /// The member has several addresses, and none has answered yet. The offered address is a
        /// guess, but nothing suggests that the member is unreachable.
        Unverified = 1 "unverified",
        /// The member is up, but answers this node at none of its addresses.
        Unreachable = 2 "unreachable",
    }
}
