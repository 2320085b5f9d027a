# Publishes a release for a tag such as v0.1.0. RELEASING.md lists the steps and the repository settings.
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
  RUSTUP_TOOLCHAIN: "1.95.0"
  CARGO_INCREMENTAL: "0"
jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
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
      - name: Require the variables and secrets of RELEASING.md
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER != '' }}
          IMAGE_REGISTRY: ${{ vars.IMAGE_REGISTRY != '' }}
          IMAGE_NAME: ${{ vars.IMAGE_NAME != '' }}
          IMAGE_USER: ${{ vars.IMAGE_USER != '' }}
          IMAGE_TOKEN: ${{ secrets.IMAGE_TOKEN != '' }}
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN != '' }}
        run: |
          for name in DEB_MAINTAINER IMAGE_REGISTRY IMAGE_NAME IMAGE_USER IMAGE_TOKEN CARGO_REGISTRY_TOKEN; do
            [ "${!name}" = true ] || { echo "::error::$name is not set: see .github/RELEASING.md"; exit 1; }
          done
  test:
    needs: check
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: .ci/run
  build:
    needs: check
    strategy:
      matrix:
        include:
          - { name: amd64, runner: ubuntu-24.04 }
          - { name: arm64, runner: ubuntu-24.04-arm }
          - { name: macos, runner: macos-latest }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - if: runner.os == 'Linux'
        run: python3 -m wheel version || python3 -m pip install --break-system-packages wheel
      - run: .ci/release files target/files
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
      - uses: actions/upload-artifact@v4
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
          docker save --output target/image.tar "$CHISME_IMAGE"
      - if: runner.os == 'Linux'
        uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.name }}
          path: target/image.tar
  # First among the jobs that publish: cargo builds every package before it uploads one, and may still find a problem.
  crates:
    needs: [test, build]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: .ci/release set-repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: .ci/release crates
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
  image:
    needs: crates
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: image-*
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
  release:
    needs: image
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: files-*
          merge-multiple: true
          path: target/files
      - run: .ci/release checksums target/files
      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          .ci/release notes "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >target/notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "chisme ${GITHUB_REF_NAME#v}" \
            --notes-file target/notes.md target/files/*
