//! The protocol and the simulator under virtual time, in one program, because linking one is faster than linking forty.

mod protocol;
mod simulator;
