# For `buf breaking`: stored messages stay readable, and a field is never deleted.
version: v2
modules:
  - path: .
    includes: [kernel, metasvc, protocols]
breaking:
  use: [WIRE, FIELD_NO_DELETE, ENUM_VALUE_NO_DELETE, RPC_NO_DELETE]
