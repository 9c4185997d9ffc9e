name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  gate:
    uses: ./.github/workflows/gate.yml

  advisories:
    uses: ./.github/workflows/advisories.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # `make release` tests what it builds, so it needs the same container as CI.
    container:
      image: debian:12
      options: --privileged --init --volume /tmp --volume /var/tmp --volume /cache
    env:
      WEFT_CACHE: /cache/weft
    steps:
      - name: Install git and make
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Check that the tag names the version in Cargo.toml
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: make release
        env:
          # A second build must give the same bytes as the binary that is released.
          FULL: "1"
      - uses: actions/upload-artifact@v5
        with:
          name: release
          path: ${{ env.WEFT_CACHE }}/release
          if-no-files-found: error

  # Only this job may write to the repository, and it runs none of the repository's code.
  draft:
    needs: [test, gate, advisories, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          name: release
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >-
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "weft ${GITHUB_REF_NAME#v}"
          --notes "Read the upgrade notes in the manual before you upgrade." weft_*
