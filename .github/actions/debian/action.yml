name: Prepare Debian
description: Adds to the image golang:bookworm what the make targets expect. They install everything else themselves.

runs:
  using: composite
  steps:
    # The version in Debian 12 is too old for the JavaScript clients.
    - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
      with:
        node-version: 22
    # pip compiles the library of RabbitMQ's client for AMQP 1.0, which needs the headers of Python and OpenSSL.
    - name: Install Python and iproute2
      shell: sh
      run: apt-get update -qq && apt-get install -y -qq python3 python3-venv python3-dev libssl-dev iproute2 bzip2
    # The make targets get MinIO, Helm, RabbitMQ and the linters through micromamba.
    - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      with:
        init-shell: none
    - name: Let git read the checkout, which belongs to another user
      shell: sh
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
