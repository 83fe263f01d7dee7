#!/usr/bin/env bash
# Unpacks etcd 3.5 for the soak, without root and without changing the system's packages. Usage: install-etcd-3.5.sh [DIR]
# The pinned release reports its status only to the root role, which the soak must cover. It comes from Debian unstable,
# through this machine's Debian mirror, and apt verifies it against the archive's signature.
set -euo pipefail

# Unstable keeps only its current version. Up to 3.5.31, a newer one behaves the same.
version=3.5.30-2
target=${1:-$HOME/.cache/leasehold-etcd-3.5}
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

fail() {
  echo "cannot install etcd $version: $1" >&2
  exit 1
}

[ "$(cat "$target/version" 2>/dev/null)" != "$version" ] || exit 0
. /etc/os-release
[ "$ID" = debian ] || fail "it needs Debian, and this is $ID"
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $VERSION_CODENAME" 'Component: main' | sed -n 1p)
[ -n "$mirror" ] || fail "apt has no source for $VERSION_CODENAME main"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/lists/partial" "$work/parts"
echo "deb [signed-by=$keyring target=Packages] $mirror unstable main" >"$work/sources.list"
# The machine's hooks maintain its own package lists, not these.
printf '#clear APT::Update::%s;\n' Post-Invoke Post-Invoke-Success >"$work/apt.conf"
apt=(
  apt-get -qq -c "$work/apt.conf" -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts="$work/parts"
  -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)"
)
echo "installing etcd $version in $target"
"${apt[@]}" update --error-on=any || fail "$mirror does not serve unstable"
(cd "$work" && "${apt[@]}" download "etcd-server=$version" "etcd-client=$version") ||
  fail "unstable no longer has it: update the version in $0"
for package in "$work"/*.deb; do dpkg -x "$package" "$work/unpacked"; done
"$work/unpacked/usr/bin/etcd" --version >/dev/null || fail 'it does not run on this system'
mkdir -p "$target/bin"
install "$work"/unpacked/usr/bin/* "$target/bin"
echo "$version" >"$target/version"
