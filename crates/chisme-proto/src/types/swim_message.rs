//! The messages of foca's SWIM protocol.

use super::numbered;

numbered! {
    /// The first byte of a foca packet, which is the body of a datagram of
    /// [`Kind::Swim`](crate::Kind::Swim).
    #[non_exhaustive]
    pub enum SwimMessage {
        /// Probes a member.
        Ping = 0 "ping",
        /// Answers a Ping.
        Ack = 1 "ack",
        /// Asks a relay to ping a member.
        PingReq = 2 "ping_req",
        /// Pings a member on behalf of another node.
        IndirectPing = 3 "indirect_ping",
        /// Answers an IndirectPing.
        IndirectAck = 4 "indirect_ack",
        /// Forwards an IndirectAck to the node that sent the PingReq.
        ForwardedAck = 5 "forwarded_ack",
        /// Spreads suspicions and refutations.
        Gossip = 6 "gossip",
    }
}
