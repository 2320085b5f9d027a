# Publishes the book and the playground on GitHub Pages. The Pages source must be set to "GitHub
# Actions" in the repository settings.
#
# Like a release, this workflow publishes code, so it uses no cache that others could have poisoned.
name: Pages
on:
  push:
    branches: [main]
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: pages
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      RUSTUP_TOOLCHAIN: "1.100.1"
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build and test playground.html
        run: .ci/nightly playground
      - name: Render the book
        run: |
          cargo install --locked mdbook --version 0.5.4
          SOURCE_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/main" crates/chisme-book/build
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          path: target/site
  deploy:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      pages: write # Deploys the site.
      id-token: write # Authenticates this workflow to Pages.
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
