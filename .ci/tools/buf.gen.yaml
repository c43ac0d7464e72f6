version: v2
plugins:
  - local: [go, tool, -modfile=.ci/tools/go.mod, protoc-gen-go]
    out: .
    opt: paths=source_relative
  - local: [go, tool, -modfile=.ci/tools/go.mod, protoc-gen-go-grpc]
    out: .
    opt: [paths=source_relative, require_unimplemented_servers=false]
inputs:
  - directory: .
    paths: [kernel, metasvc, protocols]
