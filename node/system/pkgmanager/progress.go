package pkgmanager

import (
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
)

// packageProgress matches a package manager's progress lines. rpm's verbs, such as
// "Installing", match only with a counter or a colon, because the scripts of Debian packages
// print the same words.
var packageProgress = lazyregexp.New(`(?m)^\s*(?:(?:\( *\d+/\d+\)|\[ *\d+/\d+\]) (\w+:? +\S+)|` +
	`(?:>>> )?((?:Preparing to unpack|Unpacking|Setting up|Processing triggers for|Removing|` +
	`Running[^:\n]*scriptlet:|(?:Installing|Upgrading|Updating|Downgrading|Cleanup|Erasing) *:) +\S+))`)

// LastStep returns what a package manager last did to a package, or "".
func LastStep(output string) string {
	for _, m := range slices.Backward(packageProgress.FindAllStringSubmatch(output, -1)) {
		// "Removing obsolete" is about a configuration file, not a package.
		if step := textlist.OneSpace(m[1] + m[2]); step != "Removing obsolete" {
			return step
		}
	}
	return ""
}

var (
	// failedScriptlet matches rpm's warning about a shell or Lua script, and dnf5's messages. One of
	// its groups is the package, or the start of it: Lua cuts long names, and dnf5 before 5.3 cuts
	// lines at 80 columns.
	failedScriptlet = lazyregexp.New(`(?m)%post(?:trans)?\(([^\s"]+)(?:\) scriptlet failed|"\]:\d+:)|` +
		`^>>> (?:\[RPM\] (?:lua script failed: \[string ")?%post(?:trans)?\(|` +
		`(?:Non-critical e|E)rror in (?:%post|%posttrans|post-install|post-transaction) scriptlet: )([^\s"]+)`)
	epochInLabel = lazyregexp.New(`-\d+:|-\d+$`) // at the end, a number may be an epoch that lost its colon
)

// FailedScriptlets returns the start of the label, without the epoch, of each package whose
// script failed. If a package is named several times, the longest form counts.
func FailedScriptlets(output string) (labels []string) {
	var all []string
	for _, m := range failedScriptlet.FindAllStringSubmatch(output, -1) {
		label := strings.TrimRight(m[1]+m[2], ".)")
		all = append(all, epochInLabel.ReplaceAllString(label, "-"))
	}

	// After sorting, a truncated label comes directly before a longer form of it.
	all = textlist.Union(all, nil)
	for i, label := range all {
		if i == len(all)-1 || !strings.HasPrefix(all[i+1], label) {
			labels = append(labels, label)
		}
	}
	return labels
}
