name: Scheduled checks
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        part: [advisories, fresh_seeds]
    uses: ./.github/workflows/ci.yml
    with:
      part: ${{ matrix.part }}
