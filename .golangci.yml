# The linters of `make check`. A //nolint comment names its linter.
version: "2"

linters:
  default: none
  enable: [errcheck, govet, ineffassign, nolintlint, staticcheck, unused]
  settings:
    errcheck:
      # A bufio.Writer keeps its first error, and Flush returns it.
      exclude-functions: [(*bufio.Writer).Write, (*bufio.Writer).WriteByte, (*bufio.Writer).WriteString]
    nolintlint:
      require-specific: true
    staticcheck:
      # The defaults of the staticcheck command.
      checks: [all, -QF*, -SA9003, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
  exclusions:
    presets: [std-error-handling] # Close, Flush, Remove and printing
    rules:
      # Setting a deadline fails only on a closed connection, which the next read or write reports.
      - linters: [errcheck]
        text: '\.Set(Read|Write)?Deadline` is not checked'
      # These tests are older than the check of errors that are received from a channel. Add no file.
      - linters: [errcheck]
        source: '^\s*(case )?<-\w+:?$'
        path: '^(integration/operations/serve/serve|kernel/datagroup/leader/exclusive|metasvc/catalog|metasvc/cluster/(cluster|isolate)|storage/raftgroup/syncer)_test\.go$'

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

# `make fmt` applies these. Struct tags and long strings cannot be wrapped, and stay as they are.
formatters:
  enable: [gofmt, golines]
  settings:
    golines:
      max-len: 140
      tab-len: 4
      reformat-tags: false
