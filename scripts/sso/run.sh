#!/usr/bin/env bash
# Usage: run.sh [--install | COMMAND...]
# Tests single sign-on against a real OIDC provider, slapd and Samba: the Go tests with the tag
# "sso" and node/console/web/e2e/sso, or else COMMAND. SSO_DIR names the servers' certificates and passwords.
# All of it runs in namespaces that have only loopback, and that leave no process behind.
# --install only fetches the provider's npm packages.
set -euo pipefail
self=$(realpath "$0")
root=${self%/scripts/sso/run.sh}
export PATH=$root/bin/tools/node/bin:$PATH:/usr/sbin:/sbin:$root/bin/tools/nginx/usr/sbin CGO_ENABLED=${CGO_ENABLED:-0}

if [ "${1-}" != --unshared ]; then
	if ! [ "$root/scripts/sso/node_modules/.package-lock.json" -nt "$root/scripts/sso/package-lock.json" ]; then
		(cd "$root/scripts/sso" && npm ci --silent) || { echo "cannot install the npm package oidc-provider" >&2; exit 1; }
	fi
	[ "${1-}" != --install ] || exit 0
	for tool in openssl slapd samba ldapsearch ip nginx haproxy; do
		command -v "$tool" >/dev/null || { echo "$tool is missing; .ci/run lists the Debian packages" >&2; exit 1; }
	done
	[ $# -gt 0 ] || go -C "$root" mod download

	as_root=()
	[ "$(id -u)" -eq 0 ] || as_root=(--map-root-user)
	SSO_DIR=$(mktemp -d)
	export SSO_DIR
	trap 'rm -rf "$SSO_DIR"' EXIT
	unshare --net --pid --kill-child --mount-proc "${as_root[@]}" "$self" --unshared "$@"
	exit
fi
shift

trap 'exit 1' INT TERM # process 1 ignores signals that it does not handle
ip link set lo up
"$root/scripts/sso/servers.sh" "$SSO_DIR" </dev/null &
servers=$!
await_servers() {
	until [ -e "$SSO_DIR/ready" ]; do
		kill -0 "$servers" 2>/dev/null || exit 1
		sleep 0.1
	done
}

if [ $# -gt 0 ]; then
	await_servers
	"$@"
	exit
fi

cd "$root"
mapfile -t files < <(grep -rlE --include='*_test.go' --exclude-dir=node_modules '^//go:build (.* )?sso\b' node scripts)
mapfile -t packages < <(dirname "${files[@]}" | sort -u)
names=$(sed -nE 's/^func (Test\w+)\(t .*/\1/p' "${files[@]}" | paste -sd '|')
make --no-print-directory build CONSOLE=1
go test -vet=off -tags sso -c -o "$SSO_DIR/tests/" "${packages[@]/#/./}"
await_servers

tests=()
for package in "${packages[@]}"; do
	(cd "$package" && "$SSO_DIR/tests/${package##*/}.test" -test.timeout 5m -test.parallel 16 -test.run "^($names)\$" 2>&1 | sed "s|^|$package: |") &
	tests+=($!)
done
status=0
(cd node/console/web && npm run --silent test-sso) || status=1
for test in "${tests[@]}"; do
	wait "$test" || status=1
done
exit "$status"
