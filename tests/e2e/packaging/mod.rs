//! How the agent is built and shipped: the workspace, packages, containers and manifests.

mod kubernetes;
mod workspace;

/// These tests only run on Linux, the platform that the images and packages target.
#[cfg(target_os = "linux")]
#[path = "."]
mod linux {
    mod containers;
    mod packages;
}
