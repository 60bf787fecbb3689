package runcmd

import (
	"cmp"
	"strings"

	"fleet/node/document"
)

// gitScript clones a repository with the host's git, and copies it to the step's destination. It is
// appended to placeScript, which turns on "set -e" and defines place. Its arguments are a temporary
// directory for the clone, the destination, and the name to give a single file. All other inputs
// come from gitEnvironment, so that no credential appears in a command line.
//
// In order, the script:
//
//  1. Loads the SSH key, if any, into an ssh-agent of its own, which it kills on exit.
//  2. Collects git's arguments in "$@" with "set --", because sh has no arrays, and clones. With a
//     user or password, the empty credential.helper disables the host's own credential helpers, and
//     an inline one prints the two variables for the repository's origin only.
//  3. Checks out the requested commit, if any. The resolved ID must start with the requested one,
//     because rev-parse would also accept a branch or tag of that name.
//  4. Drops the clone's .git if only one path of the repository is wanted.
//  5. Otherwise, protects local work in the destination. Each download stores a checksum of its .git
//     in .git/fleet-download. An existing .git is replaced only if it still matches that checksum
//     and is not a symbolic link. The checksum covers the names of the objects and the content of the
//     other files, except the index, which even git status rewrites. A file of that checkout is
//     overwritten only if the old or the new repository has its content.
//  6. Copies the files with place.
//
// Git never runs in the destination, whose hooks and configuration may be another user's.
const gitScript = `clone=$1 to=$2 name=$3
command -v git >/dev/null || { echo "git is not installed on this host" >&2; exit 127; }
trap 'rm -rf -- "$clone"; [ -z "$SSH_AGENT_PID" ] || kill "$SSH_AGENT_PID"' EXIT
rm -rf -- "$clone"

if [ -n "$FLEET_GIT_KEY" ]; then
	agent=$(ssh-agent -s)
	eval "$agent" >/dev/null
	printenv FLEET_GIT_KEY | tr -d '\r' | ssh-add -q - ||
		{ echo "cannot load privateSSHKey: it must be a private key without a passphrase" >&2; exit 1; }
fi

set -- -c advice.detachedHead=false
[ -z "$FLEET_GIT_USER$FLEET_GIT_PASSWORD" ] || set -- "$@" -c credential.helper= -c "credential.$FLEET_GIT_ORIGIN.helper=!f() {
	[ \$1 != get ] || { printf username=; printenv FLEET_GIT_USER; printf password=; printenv FLEET_GIT_PASSWORD; }
}; f"
set -- "$@" clone --quiet
[ -z "$FLEET_GIT_BRANCH" ] || set -- "$@" --branch="$FLEET_GIT_BRANCH"
[ -z "$FLEET_GIT_SHALLOW" ] || set -- "$@" --depth=1
git "$@" -- "$FLEET_GIT_URL" "$clone"

if [ -n "$FLEET_GIT_COMMIT" ]; then
	commit=$(git -C "$clone" rev-parse --quiet --verify "$FLEET_GIT_COMMIT^{commit}") || commit=
	case $commit in
	"$FLEET_GIT_COMMIT"*) ;;
	*) echo "the repository has no commit $FLEET_GIT_COMMIT" >&2; exit 1 ;;
	esac
	git -C "$clone" checkout --quiet --detach "$commit"
fi

[ -z "$FLEET_GIT_PATH" ] || rm -rf -- "$clone/.git"
[ -e "$clone/$FLEET_GIT_PATH" ] || { echo "the repository has no path $FLEET_GIT_PATH" >&2; exit 1; }

fingerprint() (
	cd "$1/.git"
	{
		find objects -type f
		find . -path ./objects -prune -o -type f ! -path ./index ! -path ./fleet-download -exec cksum {} +
	} | LC_ALL=C sort | cksum
)
can_replace_git() {
	if [ -L "$1/.git" ]; then return 1; fi
	if [ ! -e "$1/.git" ]; then return 0; fi
	[ -f "$1/.git/fleet-download" ] && [ "$(cat "$1/.git/fleet-download")" = "$(fingerprint "$1")" ]
}
list_edits() (
	cd "$clone"
	find . -path ./.git -prune -o ! -type d -exec sh -c 'for f; do
		f=${f#./}
		if [ ! -f "$0/$f" ] || [ -L "$0/$f" ] || cmp -s "./$f" "$0/$f"; then continue; fi
		id=$(git hash-object --path="$f" --stdin <"$0/$f")
		git cat-file -e "$id" || GIT_OBJECT_DIRECTORY=$0/.git/objects git cat-file -e "$id" ||
			printf "%s has local edits\n" "$0/$f"
	done' "$1" {} + 2>/dev/null
)
if [ -z "$FLEET_GIT_PATH" ]; then
	if ! can_replace_git "$to"; then
		echo "${to%/}/.git was not downloaded by fleet, or has changed since: replacing it could lose commits, branches or remotes. Move it away, or choose another destination" >&2
		exit 1
	fi
	edits=
	[ ! -d "$to/.git" ] || edits=$(list_edits "${to%/}")
	if [ -n "$edits" ]; then
		printf '%s\n' "$edits" "The download would overwrite them. Move those files away, or delete them" >&2
		exit 1
	fi
	fingerprint "$clone" >"$clone/.git/fleet-download"
fi

place "$clone/$FLEET_GIT_PATH" "$to" "$name"
`

// gitEnvironment returns the variables of gitScript. getenv reads the agent's
// environment, whose proxy and CAs apply as they do to HTTP downloads.
func gitEnvironment(r *document.Repository, getenv func(string) string) []string {
	env := []string{
		"FLEET_GIT_URL=" + r.URL,
		"FLEET_GIT_ORIGIN=" + r.Origin,
		"FLEET_GIT_PATH=" + r.Path,
		"FLEET_GIT_BRANCH=" + r.Branch,
		"FLEET_GIT_COMMIT=" + strings.ToLower(r.Commit),
		"FLEET_GIT_USER=" + r.User,
		"FLEET_GIT_PASSWORD=" + r.Password,
		"FLEET_GIT_KEY=" + r.SSHKey,
		"GIT_TERMINAL_PROMPT=0",
		"GIT_ALLOW_PROTOCOL=" + r.Protocol, // also prevents a redirect from https to http
	}

	// The host's ssh configuration must not forward anything to the server, least of all the agent with the key.
	ssh := "GIT_SSH_COMMAND=ssh -a -k -x -o ClearAllForwardings=yes -o BatchMode=yes"
	if r.SkipHostKeyChecking {
		ssh += " -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR"
	}
	env = append(env, ssh)

	if canCloneShallow(r) {
		env = append(env, "FLEET_GIT_SHALLOW=1")
	}

	for _, name := range []string{"http_proxy", "https_proxy", "no_proxy"} {
		if value := cmp.Or(getenv(strings.ToUpper(name)), getenv(name)); value != "" {
			env = append(env, name+"="+value)
		}
	}
	if file := getenv("SSL_CERT_FILE"); file != "" {
		env = append(env, "GIT_SSL_CAINFO="+file)
	}
	return env
}

// canCloneShallow reports whether the newest commit is enough. One path at the tip of a branch needs
// no history. Not every server supports shallow clones, but GitHub does.
func canCloneShallow(r *document.Repository) bool {
	needsHistory := r.Path == "" || r.Commit != ""
	return !needsHistory && r.Origin == "https://github.com"
}
