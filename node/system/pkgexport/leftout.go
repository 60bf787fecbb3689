package pkgexport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/lib/textlist"
	"fleet/node/spec/exportspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// One bad repository or package must not cost the hosts their other fixes, so an export leaves it out,
// names it in a note, and sets Incomplete.
//
// The snapshot needs no record of that. A host that misses the index of one of its repositories is
// unknown, and one that misses a package still finds it in the index, and reports it as missing.

// noteIncomplete adds a note about something that keeps hosts from being fully patched.
func (x *Export) noteIncomplete(format string, args ...any) {
	x.Incomplete = true
	x.note(format, args...)
}

func (x *Export) addGap(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(x.Gaps, text) {
		x.Gaps = append(x.Gaps, text)
	}
}

// noteLeftOut names a repository that the export could not read, with the remedy.
func (x *Export) noteLeftOut(repository string, cause error) {
	x.addGap("some repositories could not be downloaded, so their hosts will be unknown; a scan names them")

	if key, ok := errors.AsType[*pkgmanager.KeyError](cause); ok {
		x.noteIncomplete("left out the repository %s: it is signed with the key %s, which is missing or expired on the hosts; "+
			"put the vendor's current key into the directory %s on this machine, repeat this command, and install the key on the hosts",
			repository, key.ID, vendorKeysDir)
		return
	}

	remedy := "its hosts will be unknown unless you add --mirror or --skip"
	if pkgtool.FailedWith(cause, "401  Unauthorized") {
		remedy = "put the password in /etc/apt/auth.conf.d on this machine, because one in a source's URL is not used"
	}
	x.noteIncomplete("left out the repository %s: %v; %s", repository, cause, remedy)
}

// leaveOutBadAptLists finds the lists that have failed an update, by downloading each suite alone.
// The output of the update would not tell: if one port of a server is closed, apt gives up on all others.
func (x *Export) leaveOutBadAptLists(ctx context.Context, all exportspec.Sources) error {
	suites := map[string][]exportspec.AptList{}
	for _, l := range x.aptLists(&all) {
		name := suiteName(l)
		if !slices.Contains(suites[name], l) {
			suites[name] = append(suites[name], l)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(suites)) {
		x.Progress("downloading the indexes of " + x.tokens.Hide(name))
		x.tryAptSuite(ctx, all, suites[name])
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

func suiteName(l exportspec.AptList) string { return strings.TrimRight(l.URL, "/") + " " + l.Suite }

// tryAptSuite downloads the lists of one suite, and leaves out those that fail.
func (x *Export) tryAptSuite(ctx context.Context, all exportspec.Sources, lists []exportspec.AptList) {
	err := x.downloadAptLists(ctx, all, lists...)
	if err == nil {
		return
	}

	update, aptRan := errors.AsType[*pkgmanager.AptUpdateError](err)
	if !aptRan || update.ReleaseFailed() {
		name := suiteName(lists[0])
		if lists[0].Mirror != "" {
			name += ", of which only the first mirror is tried"
		}
		x.noteLeftOut(name, err)
		x.badLists = append(x.badLists, lists...)
		return
	}

	// One host can name a component or architecture that the suite lacks.
	for _, l := range lists {
		if isImplied(l, lists) {
			continue
		}
		if err := x.downloadAptLists(ctx, all, l); err != nil {
			x.noteLeftOut(textlist.OneSpace(suiteName(l)+" "+l.Component+" "+l.Architecture), err)
			x.badLists = append(x.badLists, l)
		}
	}
}
