name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests need Debian and root: they create namespaces, load nftables rules and start containers. Those containers
    # cannot keep their layers on an overlay file system, so the temporary folders are volumes.
    container:
      image: debian:12
      options: --privileged --init --volume /tmp --volume /var/tmp --volume /cache
    env:
      # Not below /var: the simulated machines of the manual's tests have their own, and would not find the binary.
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
      - run: .ci/run
      - name: Keep the logs of a failed run
        if: failure()
        uses: actions/upload-artifact@v5
        with:
          name: logs
          path: ${{ env.WEFT_CACHE }}/ci
