# Commands for developers. `just` lists them.

# List the commands
default:
    @{{ just_executable() }} --list --unsorted

# Check the crates that differ from main, and ten seeds
[group('checks')]
quick *base:
    tests/quick {{ base }}

# Run everything that must pass before a change lands
[group('checks')]
ci:
    .ci/run

# Run all tests, or the process tests that match a filter
[group('checks')]
test *filter:
    tests/run {{ filter }}

# Simulate clusters from seeds, for example `just simulate 0..100`
[group('checks')]
simulate seeds='':
    SEEDS={{ seeds }} cargo test --profile quick -p all-features -p simulation --lib -- seeds_keep_the_promises members_keep_the_promises_and a_short_outage_of_one_member --nocapture

# Simulate thousands of fresh seeds, and save the plans that fail
[group('checks')]
simulate-long count='5000':
    tests/simulate {{ count }}

# Fuzz each target of the protocol for some seconds
[group('checks')]
fuzz seconds='120':
    tests/fuzz {{ seconds }}

# Simulate the plan in a file
[group('checks')]
simulate-plan file:
    PLAN={{ file }} cargo test --profile quick -p all-features -p simulation --lib saved_plans_keep_the_promises -- --ignored --nocapture

# Find the first seed that fails without each rule
[group('checks')]
simulate-without seeds:
    SEEDS={{ seeds }} cargo test --profile quick -p all-features -p simulation --lib notices_each_missing_rule -- --ignored --nocapture

# Lint Python, shell, JavaScript and the workflows
[group('checks')]
lint:
    .ci/lint

# Check the format of the Rust code and run clippy
[group('checks')]
clippy:
    cargo fmt --all --check
    cargo clippy --workspace --features protocol/criterion --all-targets -- -D warnings

# Check the Helm chart
[group('checks')]
chart:
    ops/helm/check

# List the benchmarks
[group('benchmarks')]
benches:
    @ls tests/bench | grep -v -e '\.py$' -e __pycache__

# Run a benchmark with a release build, for example `just bench flash reads`
[group('benchmarks')]
bench name *args:
    cargo build --release --workspace --bins
    HEARTH_BIN_DIR="${HEARTH_BIN_DIR:-${CARGO_TARGET_DIR:-$PWD/target}/release}" tests/bench/{{ name }} {{ args }}

# Write the schema of the router's configuration
[group('generators')]
schema:
    tests/build
    "${CARGO_TARGET_DIR:-target}/quick/router" --schema > ops/config/router.schema.json

# Write the manual's pages of options and metrics
[group('generators')]
reference:
    HEARTH_WRITE_REFERENCE=1 tests/run reference::the_page

# Copy the values, rules and dashboards into the chart
[group('generators')]
chart-files:
    ops/helm/copy

# Build the packages, the image and the chart, for example `just release --only chart`
[group('generators')]
release *args:
    ops/release {{ args }}
