//! The files in `crates/chisme-cli/packaging`: packages, containers and Kubernetes manifests.

mod kubernetes;

/// These tests only run on Linux, the platform that the images and packages target.
#[cfg(target_os = "linux")]
#[path = "."]
mod linux {
    mod containers;
    mod packages;
}
