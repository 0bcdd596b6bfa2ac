name: Set up the tests
description: Installs the SDKs' toolchains and the servers, and restores the build caches.

inputs:
  cache:
    description: The name of the job's cache. Each job compiles with its own flags, so jobs share none.
    required: true

runs:
  using: composite
  steps:
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - uses: actions/setup-node@v6
      with:
        node-version: "26"
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - uses: stCarolas/setup-maven@v5
      with:
        maven-version: "3.10.3"
    # The builds of setup-python need a newer C library than the image has.
    - uses: astral-sh/setup-uv@v7
    - run: uv python install 3.15 --default && uv python dir --bin >>"$GITHUB_PATH"
      shell: bash
    # A saved cache never changes, so the key includes the week. Go deletes the entries that it no longer uses.
    - id: go
      run: |
        {
          echo "version=$(go env GOVERSION)"
          echo "builds=$(go env GOCACHE)"
          echo "modules=$(go env GOMODCACHE)"
          echo "week=$(date +%G-%V)"
        } >>"$GITHUB_OUTPUT"
      shell: bash
    - uses: actions/cache@v4
      with:
        path: |
          ${{ steps.go.outputs.builds }}
          ${{ steps.go.outputs.modules }}
          ~/.cache/golangci-lint
        key: ${{ inputs.cache }}-${{ steps.go.outputs.version }}-${{ hashFiles('**/go.sum') }}-${{ steps.go.outputs.week }}
        restore-keys: ${{ inputs.cache }}-${{ steps.go.outputs.version }}-
    - run: scripts/install-test-deps.sh
      shell: bash
