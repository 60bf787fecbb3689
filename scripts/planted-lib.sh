# shellcheck shell=bash
# What planted.sh and planted-year.sh share. Source it in the repository's root.

GO=${GO:-go}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# compile PACKAGE [FLAG...] compiles one package, and links nothing. -gcflags turns off
# optimization for that package alone, so its dependencies come from the build cache.
compile() {
	local package=$1
	shift
	GOGC=${GOGC:-400} "$GO" build -trimpath -gcflags='-N -l' "$@" "$package"
}

# write_overlay OVERLAY FILE REPLACEMENT writes a file for go's -overlay flag.
# An empty REPLACEMENT hides FILE from the build.
write_overlay() {
	printf '{"Replace": {"%s": "%s"}}\n' "$2" "$3" >"$1"
}

# tests_contain PACKAGE TEXT succeeds if a test file of the package contains the text.
tests_contain() {
	grep -q -F -- "$2" "$1"/*_test.go
}

# test_dependencies PACKAGE prints the directory of each package that its tests are built with.
# Many bugs share a test package, so the list is cached.
test_dependencies() {
	local cache=$work/dependencies${1//\//-}
	if [ ! -s "$cache" ]; then
		"$GO" list -test -deps -f '{{.Dir}}' "$1" >"$cache" || return 1
	fi
	cat "$cache"
}

# check_test PACKAGE TEST BUG_PACKAGE fails with a message unless the test exists and is built
# with the package that holds the bug.
check_test() {
	local package=$1 test=$2 bug_package=$3
	local parts subtest dependencies
	IFS=/ read -r -a parts <<<"$test"

	if ! tests_contain "$package" "func ${parts[0]}(t *testing.T)"; then
		echo "$package has no test ${parts[0]}"
		return 1
	fi

	# Subtests get their names at run time, so this can only look for the string literals.
	for subtest in "${parts[@]:1}"; do
		if ! tests_contain "$package" "\"$subtest\""; then
			echo "$package has no subtest $subtest"
			return 1
		fi
	done

	dependencies=$(test_dependencies "$package") || return 1
	if ! grep -q -x -F "$(cd "$bug_package" && pwd)" <<<"$dependencies"; then
		echo "the tests of $package do not import $bug_package"
		return 1
	fi
}

# selected NAME [ARGUMENT...] succeeds if the script's arguments name the bug, or if there are none.
selected() {
	local name=$1
	shift
	[ $# -eq 0 ] || [[ " $* " == *" $name "* ]]
}

# report NAME COMMAND... runs a check of one bug, and prints its output only if it fails.
report() {
	local name=$1 output
	shift

	if output=$("$@" 2>&1); then
		printf '%-16s ok\n' "$name"
	else
		printf '%-16s FAILED: %s\n' "$name" "$output"
		return 1
	fi
}
