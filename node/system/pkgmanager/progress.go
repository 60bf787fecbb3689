package pkgmanager

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
)

// The forms of a package manager's progress lines. Each captures the verb and the package.
const (
	// countedProgress matches any verb after a counter, as in "[ 3/12] Upgrading db-2-1.noarch".
	countedProgress = `(?:\( *\d+/\d+\)|\[ *\d+/\d+\]) (\w+:? +\S+)`

	// plainProgress matches a known verb, as in "Setting up db" or "Upgrading : db-2-1.noarch".
	// rpm's verbs require the colon, because the scripts of Debian packages print the same words.
	plainProgress = `(?:>>> )?((?:` + dpkgVerbs + `|` + rpmVerbs + `) +\S+)`
	dpkgVerbs     = `Preparing to unpack|Unpacking|Setting up|Processing triggers for|Removing`
	rpmVerbs      = `Running[^:\n]*scriptlet:|(?:Installing|Upgrading|Updating|Downgrading|Cleanup|Erasing) *:`
)

var packageProgress = lazyregexp.New(`(?m)^\s*(?:` + countedProgress + `|` + plainProgress + `)`)

// LastStep returns what a package manager last did to a package, or "".
func LastStep(output string) string {
	for _, m := range slices.Backward(packageProgress.FindAllStringSubmatch(output, -1)) {
		step := textlist.OneSpace(m[1] + m[2]) // only one of the groups matches

		// "Removing obsolete" is about a configuration file, not a package.
		if step != "Removing obsolete" {
			return step
		}
	}
	return ""
}

// The messages about a script that failed after an rpm was installed. Each captures the package's
// label, or the start of it: Lua cuts long names, and dnf5 before 5.3 cuts lines at 80 columns.
const (
	// rpmScriptletFailure matches rpm's warning about a shell or Lua script:
	//
	//	warning: %post(db-2-1.noarch) scriptlet failed, exit status 1
	//	lua script failed: [string "%posttrans(db-1:2-1.noarch)"]:1: ...
	rpmScriptletFailure = `%post(?:trans)?\(([^\s"]+)(?:\) scriptlet failed|"\]:\d+:)`

	// dnf5ScriptletFailure matches dnf5's copy of that warning, or its own message:
	//
	//	>>> [RPM] %posttrans(db-1:2-1.noarch) scriptlet fa
	//	>>> Non-critical error in %posttrans scriptlet: db-1:2-1.noarch
	dnf5ScriptletFailure = `^>>> (?:\[RPM\] (?:lua script failed: \[string ")?%post(?:trans)?\(|` +
		`(?:Non-critical e|E)rror in (?:%post|%posttrans|post-install|post-transaction) scriptlet: )([^\s"]+)`
)

var (
	failedScriptlet = lazyregexp.New(`(?m)` + rpmScriptletFailure + `|` + dnf5ScriptletFailure)

	// epochInLabel matches the "-1:" in "db-1:2-1.noarch". It also matches a number at the end of a
	// truncated label, which may be an epoch that lost its colon.
	epochInLabel = lazyregexp.New(`-\d+:|-\d+$`)
)

// FailedScriptlets returns the start of the label, without the epoch, of each package whose
// script failed. If a package is named several times, the longest form counts.
func FailedScriptlets(output string) (labels []string) {
	var all []string
	for _, m := range failedScriptlet.FindAllStringSubmatch(output, -1) {
		// Only one of the groups matches. It can end in a parenthesis, or in the dots of a cut name.
		label := strings.TrimRight(m[1]+m[2], ".)")
		all = append(all, epochInLabel.ReplaceAllString(label, "-"))
	}

	// Union sorts the labels, so a truncated one comes directly before a longer form of it.
	all = textlist.Union(all, nil)
	for i, label := range all {
		if i == len(all)-1 || !strings.HasPrefix(all[i+1], label) {
			labels = append(labels, label)
		}
	}
	return labels
}
