# shellcheck shell=bash
# What planted.sh and planted-year.sh share. Source it in the repository's root.
#
# A bug is a text file that describes edits of one Go file. They reach the compiler through go's
# -overlay flag, so the tree is never changed.
#
#   bug:  what is wrong
#   test: the package and the name of the test that must fail (only for planted.sh)
#   file: the file to edit
#
#   - text that occurs exactly once in the file
#   + what replaces it
#
# Either side can have several lines, and an empty line separates edits. The text is literal,
# so the lines after the first of a "-" side need the tabs that they have in the file.

GO=${GO:-go}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

overlay=$work/overlay.json

# field BUG NAME prints the value of one of a bug's "NAME:" lines.
field() {
	sed -n "s/^$2: *//p" "$1"
}

# plant BUG writes $overlay, which replaces the bug's file with an edited copy.
plant() {
	local file source line old="" new="" edits=0
	file=$(field "$1" file)
	source=$(cat "$file") || return 1

	while IFS= read -r line; do
		case $line in
		"- "*) old+=${old:+$'\n'}${line:2} ;;
		"+ "*) new+=${new:+$'\n'}${line:2} ;;
		"")
			[ -n "$old" ] || continue
			if [[ $source != *"$old"* || $source == *"$old"*"$old"* ]]; then
				echo "$file must contain this exactly once: $old"
				return 1
			fi
			source=${source/"$old"/"$new"}
			old="" new="" edits=$((edits + 1))
			;;
		esac
	done < <(cat "$1" && printf '\n\n') # an empty line ends the last edit too

	if [ $edits -eq 0 ]; then
		echo "$1 has no edit"
		return 1
	fi
	printf '%s\n' "$source" >"$work/planted.go"
	printf '{"Replace": {"%s": "%s"}}\n' "$file" "$work/planted.go" >"$overlay"
}

# check_bug BUG PACKAGE TEST fails with a message if the mutation test could not run as intended.
check_bug() {
	local bug=$1 package=$2 test=$3
	local bug_package
	bug_package=./$(dirname "$(field "$bug" file)")

	# This links nothing. -gcflags turns off optimization for one package alone, so its dependencies
	# come from the build cache.
	plant "$bug" || return 1
	GOGC=${GOGC:-400} "$GO" build -trimpath -gcflags='-N -l' -overlay "$overlay" "$bug_package" || return 1

	check_test "$package" "$test" "$bug_package"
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

# select_bugs DIRECTORY [NAME...] sets the array "bugs" to the files of the named bugs, or of all.
select_bugs() {
	local directory=$1 name
	shift

	bugs=()
	[ $# -gt 0 ] || bugs=("$directory"/*.txt)
	for name; do
		if [ ! -f "$directory/$name.txt" ]; then
			echo "$directory has no bug $name" >&2
			exit 64
		fi
		bugs+=("$directory/$name.txt")
	done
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
