name: tests

on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: "0"

jobs:
  tests:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # A newer clippy has further lints.
      - run: rustup toolchain install 1.100.1 --profile default && rustup default 1.100.1
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: cargo install --locked cargo-nextest
      - name: Remove the runner's Docker, whose packages conflict with those of the tests
        run: sudo apt-get purge -y '?installed ?name("^(docker-|moby-|containerd)")'
      - name: Allow the user namespaces of the rootless tests
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: sudo --preserve-env env "PATH=$PATH" tests/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-of-failed-tests
          path: target/tmp/failed

  advisories:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check advisories
