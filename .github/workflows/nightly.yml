name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # A seed takes about 1 s of CPU time, so these take about 45 minutes on two cores, after the build.
      - run: tests/simulate 5000
      - uses: actions/upload-artifact@v6
        # A run that passes can still have saved the plans of a few missed bounds.
        if: ${{ !cancelled() }}
        with:
          name: failed-plans
          path: target/failed-plans/
          if-no-files-found: ignore

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny
      - run: cargo deny check advisories

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      image: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-fuzz
      - run: tests/fuzz 300
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: failed-inputs
          path: protocol/fuzz/artifacts/
