name: tools
description: Installs the tools of the tests that are too old in Debian 12.

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version-file: compat/go/go.mod
        cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - run: .github/actions/tools/install /opt/tools && echo /opt/tools/bin >>"$GITHUB_PATH"
      shell: bash
