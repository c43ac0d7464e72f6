# The linters of `make check`. A //nolint comment names its linter and gives a reason.
version: "2"

linters:
  default: none
  enable: [errcheck, errorlint, govet, ineffassign, nolintlint, staticcheck, unused]
  settings:
    errorlint:
      errorf: false # %v is how an error keeps its cause out of errors.Is
    nolintlint:
      require-specific: true
    staticcheck:
      # The defaults of the staticcheck command.
      checks: [all, -QF*, -SA9003, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
  exclusions:
    presets: [std-error-handling] # Close, Flush, Remove and printing

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
