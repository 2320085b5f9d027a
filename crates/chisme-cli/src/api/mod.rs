//! The HTTP API of an agent, on the Unix socket of its user and on the address of `--http`.
//!
//! `openapi.json` describes it for its users. `wire` has the messages, and `routes` maps each path to a call of the library.
//! `server` serves connections, `request` limits each request, and `schedule` chooses its thread. `list` writes long
//! responses in parts, and `retained` estimates their memory. The commands use `client`.

pub(crate) mod duration;
pub(crate) mod wire;
