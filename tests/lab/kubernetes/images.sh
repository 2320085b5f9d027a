# Prepares the cluster for the nightly job and the benchmark, which source this file.

kube=tests/lab/kubernetes/kube
export KUBE_STATE=$work/kube

# Builds chisme's image and installs Traefik, or skips the job if this host cannot run the cluster.
prepare_images() {
    [ "$(id -u)" -eq 0 ] || skip "Kubernetes did not run: it needs root"
    [ -d /sys/fs/cgroup/memory ] || skip "Kubernetes did not run: it needs cgroups of version 1"
    has micromamba || skip "Kubernetes did not run: it needs micromamba"
    docker info >/dev/null 2>&1 || skip "Kubernetes did not run: it needs Docker"
    install_missing curl python3
    CHISME_IMAGE=chisme:test crates/chisme-cli/packaging/build.sh image
    micromamba create --yes --quiet --prefix "$work/programs" --channel conda-forge traefik nginx
}

# Copies the images chisme:test and traefik:test to all nodes.
load_images() {
    $kube load chisme:test
    # Adding /bin/true pulls in the dynamic loader, which Traefik needs but `ldd` does not list for
    # it.
    $kube wrap traefik:test "$work/programs/bin/traefik" /bin/true
}
