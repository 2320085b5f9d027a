//! How the agent is built and shipped: the workspace, packages, containers and manifests.

mod kubernetes;
mod workspace;

// These tests only run on Linux, the platform that the images and packages target.
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod containers;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod packages;
