# `npm run generate` rewrites src/generated from the repository's .proto files.
version: v2
clean: true
inputs:
  - directory: ../../proto
    paths:
      - ../../proto/merganser/v1/kv.proto
      - ../../proto/merganser/v1/keyspaces.proto
      - ../../proto/merganser/v1/plugins.proto
      - ../../proto/merganser/v1/cluster.proto
      - ../../proto/merganser/v1/conflicts.proto
      - ../../proto/merganser/v1/members.proto
    types:
      - merganser.v1.Kv
      - merganser.v1.Keyspaces
      - merganser.v1.Plugins
      - merganser.v1.Conflicts
      - merganser.v1.Cluster.GetChange
      - merganser.v1.Cluster.Topology
plugins:
  - local: protoc-gen-ts_proto
    out: src/generated
    strategy: all
    opt:
      - outputServices=grpc-js
      - forceLong=bigint
      - env=node
      - esModuleInterop=true
      - importSuffix=.js
      - outputJsonMethods=false
      - useExactTypes=false
      - exportCommonSymbols=false
      - annotateFilesWithVersion=false
      - comments=false
