name: Prepare Debian
description: Adds to the image golang:bookworm what the make targets expect. They install everything else themselves.

runs:
  using: composite
  steps:
    # The version in Debian 12 is too old for the JavaScript clients.
    - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
      with:
        node-version: 26
    # pip compiles the library of RabbitMQ's client for AMQP 1.0, which needs the headers of OpenSSL.
    - name: Install Debian's Python and iproute2
      shell: sh
      run: apt-get update -qq && apt-get install -y -qq python3 libssl-dev iproute2 bzip2
    # The make targets get MinIO, Helm, RabbitMQ and the linters through micromamba.
    - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      with:
        init-shell: none
    # The versions in Debian 12 are too old. The tests still use Debian's Python for the clients that Debian packages.
    - name: Install Java, Maven and the Python of .python-version
      shell: sh
      run: |
        micromamba create -q -y -p /opt/languages -c conda-forge openjdk=25 maven "python=$(cat .python-version)"
        echo /opt/languages/bin >>"$GITHUB_PATH"
    - name: Let git read the checkout, which belongs to another user
      shell: sh
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
