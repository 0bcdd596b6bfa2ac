# For scripts/proto.sh, which runs in the repository's root.
version: v2
plugins:
  - local: [go, tool, -modfile=tools.mod, protoc-gen-go]
    out: examples/checkout
    opt: paths=source_relative
  - local: [go, tool, -modfile=tools.mod, protoc-gen-go-grpc]
    out: examples/checkout
    opt: paths=source_relative
