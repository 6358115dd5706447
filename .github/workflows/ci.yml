name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests install Debian packages and make network namespaces, so they run as root in a privileged container.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y python3-venv
      - uses: actions/cache@v4
        with:
          path: /var/cache/hearth-ci
          key: builds-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: builds-
      - run: .ci/run
        env:
          HEARTH_CI_CACHE: /var/cache/hearth-ci
