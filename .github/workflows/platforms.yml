# The parts of `make soak` for platforms that a developer's machine may be unable to test.
name: Platforms

on:
  schedule:
    - cron: "41 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: Hosts with Ubuntu 24.04, part: ubuntu }
          - { name: The agent on emulated arm64, part: arm64 }
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/lab-runner
      - run: sudo --set-home env CI=true "PATH=$PATH" make soak PART=${{ matrix.part }}
