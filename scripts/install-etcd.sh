#!/usr/bin/env bash
# Builds etcd, etcdctl and etcdutl for the soak, in ~/.cache/leasehold-etcd-VERSION/bin. It needs Go, but not root.
# The version is TEST_ETCD_VERSION, or else the one in compose.etcd.yaml. It determines the versions of all dependencies,
# and Go verifies each module against its checksum database.
set -euo pipefail

version=${TEST_ETCD_VERSION:-$(sed -n 's/^ *image: .*etcd:v//p' "$(dirname "$0")/../compose.etcd.yaml")}
target=$HOME/.cache/leasehold-etcd-$version
modules=(go.etcd.io/etcd/{server,etcdctl,etcdutl}/v3)

[ ! -d "$target/bin" ] || exit 0
if ! command -v go >/dev/null; then
  echo "cannot build etcd $version: install Go, and run $0 again" >&2
  exit 1
fi

echo "building etcd $version in $target, which takes a few minutes"
mkdir -p "$target"
work=$(mktemp -d "$target/build.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
# `go install` rejects etcd's modules, because they have replace directives.
go mod init etcd-build
go get "${modules[@]/%/@v$version}"
CGO_ENABLED=0 go build -o bin/ "${modules[@]}"
mv bin/server bin/etcd
mv bin "$target"
