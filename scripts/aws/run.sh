#!/usr/bin/env bash
# Tests the SSM API with boto3, the AWS CLI and OpenTofu. Arguments go to pytest.
# The tests run in a network namespace that has only loopback, so no client can reach AWS.
set -euo pipefail
cd "$(dirname "$0")/../.."

tools=${AWS_TOOLS:-$PWD/bin/tools/aws}
if [ ! -x "$tools/bin/moto_server" ]; then
	command -v micromamba >/dev/null || { echo "micromamba is needed to install the AWS clients from conda-forge" >&2; exit 1; }
	micromamba create -q -y -p "$tools" -c conda-forge opentofu=1.11 terraform-provider-aws=6.46 aws-session-manager-plugin boto3 pytest moto=5.1
fi
[ "${1-}" != --install ] || exit 0

. scripts/tmpdir.sh
work=$(mktemp -d) # pytest would keep the files of its last three runs
trap 'rm -rf "$work"' EXIT

as_root=()
[ "$(id -u)" -eq 0 ] || as_root=(--map-root-user)
export PATH=$PWD/bin:$tools/bin:$PWD/bin/tools/rclone/bin:$PATH:/usr/sbin:/sbin PYTHONDONTWRITEBYTECODE=1
unshare --net "${as_root[@]}" sh -ec 'ip link set lo up; exec pytest -q -p no:cacheprovider scripts/aws "$@"' - --basetemp "$work" "$@"
