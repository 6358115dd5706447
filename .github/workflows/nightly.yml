name: Fresh seeds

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
      image: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: tests/simulate 20000
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: failed-plans
          path: target/failed-plans/
