# Publishes a release for a tag such as v0.1.0. See RELEASING.md for the steps and settings.
#
# Compiling runs third-party code, so build jobs get no secrets or write access, and publishing jobs
# compile nothing. No job uses a cache, because other workflows could poison it.
#
# The nightly jobs build the newest third-party crates, whose build scripts could upload or replace
# an artifact of this run under any name. So the publishing jobs download artifacts by the IDs that
# the build jobs report, because a replaced artifact gets a new ID. Each ID has its own step, with
# 'missing' as a fallback, because the action only warns if one of several IDs is gone, and
# downloads all artifacts if it gets none.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
concurrency:
  group: release
defaults:
  run:
    shell: bash
env:
  RUSTUP_TOOLCHAIN: "1.100.1"
  CARGO_INCREMENTAL: "0"
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: read
      actions: read # Reads the environment's protection rules.
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/release check "$GITHUB_REF_NAME"
      - name: Require private vulnerability reporting, which SECURITY.md relies on
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          enabled=$(gh api "repos/$GITHUB_REPOSITORY/private-vulnerability-reporting" --jq .enabled)
          if [ "$enabled" != true ]; then
            echo "::error::Private vulnerability reporting is disabled: enable it in the repository settings"
            exit 1
          fi
      - name: Require a protected environment
        env:
          GH_TOKEN: ${{ github.token }}
        # GitHub would create a missing environment on first use, without any protection.
        run: |
          rules=$(gh api "repos/$GITHUB_REPOSITORY/environments/release" --jq '.protection_rules[].type') || rules=
          if ! grep -qx required_reviewers <<<"$rules"; then
            echo "::error::The environment 'release' is missing or has no required reviewers: see .github/RELEASING.md"
            exit 1
          fi
      - name: Require the variables of RELEASING.md
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER != '' }}
          IMAGE_REGISTRY: ${{ vars.IMAGE_REGISTRY != '' }}
          IMAGE_NAME: ${{ vars.IMAGE_NAME != '' }}
          IMAGE_USER: ${{ vars.IMAGE_USER != '' }}
        run: |
          for name in DEB_MAINTAINER IMAGE_REGISTRY IMAGE_NAME IMAGE_USER; do
            [ "${!name}" = true ] || { echo "::error::$name is not set: see .github/RELEASING.md"; exit 1; }
          done
  test:
    needs: check
    # zizmor prefers `$/`, which actionlint rejects. For a workflow, both mean this commit.
    uses: ./.github/workflows/ci.yml # zizmor: ignore[self-repository]
  nightly:
    needs: check
    uses: ./.github/workflows/nightly.yml # zizmor: ignore[self-repository]
  build:
    needs: check
    strategy:
      matrix:
        include:
          - { name: amd64, runner: ubuntu-24.04 }
          - { name: arm64, runner: ubuntu-24.04-arm }
          - { name: macos, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    # The jobs of a matrix share their outputs, and an empty value does not replace another one.
    outputs:
      files-amd64: ${{ matrix.name == 'amd64' && steps.files.outputs.artifact-id || '' }}
      files-arm64: ${{ matrix.name == 'arm64' && steps.files.outputs.artifact-id || '' }}
      files-macos: ${{ matrix.name == 'macos' && steps.files.outputs.artifact-id || '' }}
      image-amd64: ${{ matrix.name == 'amd64' && steps.image.outputs.artifact-id || '' }}
      image-arm64: ${{ matrix.name == 'arm64' && steps.image.outputs.artifact-id || '' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/release files target/files
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
      - run: .ci/check-packages target/files/*
      - id: files
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: files-${{ matrix.name }}
          path: target/files
          if-no-files-found: error
      - name: Build the container image
        if: runner.os == 'Linux'
        env:
          CHISME_IMAGE: chisme:${{ matrix.name }}
        run: |
          crates/chisme-cli/packaging/build.sh image
          .ci/check-packages "$CHISME_IMAGE"
          docker save --output target/image.tar "$CHISME_IMAGE"
      - id: image
        if: runner.os == 'Linux'
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: image-${{ matrix.name }}
          path: target/image.tar
  # Verifies that each package compiles, so that the job holding the registry token does not have
  # to.
  dry-run:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/release set-repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: .ci/release crates --dry-run
  # Publish the crates before anything else, because crates.io may still reject one.
  crates:
    needs: [test, nightly, build, dry-run]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: read
      id-token: write # Signs the attestation.
      attestations: write # Stores the attestation.
    steps:
      - name: Require the secrets of RELEASING.md
        env:
          IMAGE_TOKEN: ${{ secrets.IMAGE_TOKEN != '' }}
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN != '' }}
        run: |
          for name in IMAGE_TOKEN CARGO_REGISTRY_TOKEN; do
            [ "${!name}" = true ] || { echo "::error::$name is not set: see .github/RELEASING.md"; exit 1; }
          done
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/release set-repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      # Packaging is reproducible, so these are the bytes that cargo uploads.
      - run: .ci/release package
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: target/package/*.crate
      - run: .ci/release crates --no-verify
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
      # The fault search's packages need the library that was just published.
      - run: .ci/release set-repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" && .ci/release package
        env:
          WORKSPACE: crates/faults
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: crates/faults/target/package/*.crate
      - run: .ci/release crates --no-verify
        env:
          WORKSPACE: crates/faults
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
  image:
    needs: [build, crates]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      id-token: write # Signs the attestation.
      attestations: write # Stores the attestation.
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          artifact-ids: ${{ needs.build.outputs.image-amd64 || 'missing' }}
          path: image-amd64
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          artifact-ids: ${{ needs.build.outputs.image-arm64 || 'missing' }}
          path: image-arm64
      - name: Push one image for both architectures
        env:
          IMAGE_REGISTRY: ${{ vars.IMAGE_REGISTRY }}
          IMAGE_NAME: ${{ vars.IMAGE_NAME }}
          IMAGE_USER: ${{ vars.IMAGE_USER }}
          IMAGE_TOKEN: ${{ secrets.IMAGE_TOKEN }}
        run: |
          image=$IMAGE_REGISTRY/$IMAGE_NAME:${GITHUB_REF_NAME#v}
          docker login "$IMAGE_REGISTRY" --username "$IMAGE_USER" --password-stdin <<<"$IMAGE_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "image-$architecture/image.tar"
            docker tag "chisme:$architecture" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          for tag in "$image" "$image-amd64" "$image-arm64"; do
            digest=$(docker buildx imagetools inspect "$tag" --format '{{json .Manifest}}' | jq -er .digest)
            echo "${digest#sha256:}  $IMAGE_REGISTRY/$IMAGE_NAME"
          done >digests
          docker logout "$IMAGE_REGISTRY"
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: digests
  release:
    needs: [build, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      contents: write # Creates the release.
      id-token: write # Signs the attestation.
      attestations: write # Stores the attestation.
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          artifact-ids: ${{ needs.build.outputs.files-amd64 || 'missing' }}
          path: target/files
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          artifact-ids: ${{ needs.build.outputs.files-arm64 || 'missing' }}
          path: target/files
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          artifact-ids: ${{ needs.build.outputs.files-macos || 'missing' }}
          path: target/files
      - run: .ci/release checksums target/files
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: target/files/*
      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          .ci/release notes "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >target/notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "chisme ${GITHUB_REF_NAME#v}" \
            --notes-file target/notes.md target/files/*
