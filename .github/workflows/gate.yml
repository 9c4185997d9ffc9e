name: Gate

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The same container as in ci.yml.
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
      - name: Install zstd, so that the cache is restored in the format in which it is saved
        run: scripts/packages.sh zstd
      # A tag can read the cache of the default branch, so a release repeats only what has not passed there.
      - name: Restore the results of earlier runs
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.WEFT_CACHE }}/gate/results.jsonl
          key: gate-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: gate-
      # The step ends before the job does, so that its results are saved and the next run continues.
      - run: make gate
        timeout-minutes: 345
      - name: Save the results
        if: always()
        uses: actions/cache/save@v4
        with:
          path: ${{ env.WEFT_CACHE }}/gate/results.jsonl
          key: gate-${{ github.run_id }}-${{ github.run_attempt }}
      - name: Keep the logs of a failed run
        if: failure()
        uses: actions/upload-artifact@v5
        with:
          name: gate-logs
          path: ${{ env.WEFT_CACHE }}/gate
