//! The files in `crates/chisme-cli/packaging`: packages, containers and Kubernetes manifests.

mod containers;
mod kubernetes;
mod packages;
