//! The files in `crates/chisme-cli/packaging`: packages, containers and Kubernetes manifests.

mod kubernetes;

/// The images and packages are built for Linux.
#[cfg(target_os = "linux")]
#[path = "."]
mod linux {
    mod containers;
    mod packages;
}
