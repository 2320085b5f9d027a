#[cfg(feature = "grpc")]
mod grpc;
pub(crate) mod probe;
