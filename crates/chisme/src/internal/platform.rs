//! What it takes to run a node on a host other than the operating system.

pub use crate::net::transport::{
    Addresses, Connecting, Connection, Listener, Received, Stream, Transport, wanted_endpoints,
};
pub use crate::platform::{Bound, Platform, ReadRight};
#[cfg(feature = "test-util")]
pub use crate::platform::{PlatformHook, set_platform_hook};
pub use crate::seed::lookup::{NameService, Target};
pub use crate::system::BoxFuture;
pub use crate::system::alarm::Alarm;
pub use crate::system::thread::NodeThread;
