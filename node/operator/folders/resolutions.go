package folders

// A stored window records what each name in its file resolved to: the IDs of hosts, and the versions
// of documents and runbooks. Those can change while the file stays the same, as when a host is replaced.
// This file makes such changes visible, in warnings and in diffs.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// Kinds of names that a window resolves.
const (
	documentName = "document"
	runbookName  = "runbook"
	hostNames    = "hosts"
)

// A resolvedName is a name in a window, with its kind.
type resolvedName struct{ kind, name string }

// resolutions maps each name in a window to the values that it resolves to.
func resolutions(w *fleet.Window) map[resolvedName][]string {
	all := map[resolvedName][]string{}
	add := func(kind, name string, values ...string) {
		if name == "" {
			return
		}
		key := resolvedName{kind, name}
		merged := slices.Concat(all[key], values)
		slices.Sort(merged)
		all[key] = slices.Compact(merged)
	}

	targets := slices.Clone(w.Targets)
	for _, t := range w.Tasks {
		targets = append(targets, t.Targets...)
		for _, hosts := range window.OtherHosts(&t) {
			targets = append(targets, *hosts)
		}
		kind := documentName
		if t.Runbook != "" {
			kind = runbookName
		}
		for reference, pin := range t.Pinned {
			add(kind, reference, fmt.Sprintf("version %d, SHA256 %.12s", pin.Version, pin.SHA256))
		}
	}

	text := func(id fleet.NodeID) string { return string(id) }
	for _, t := range targets {
		add(hostNames, strings.Join(t.Nodes, ","), operator.Map(t.InstanceIds, text)...)
		add(hostNames, strings.Join(t.Exclude, ","), operator.Map(t.ExcludeIds, text)...)
	}
	return all
}

func compareKeys(a, b resolvedName) int {
	return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
}

// warnOfOutsideChanges warns if a window's names resolve differently because of changes
// outside the folder, which were not reviewed with it.
func (p *Plan) warnOfOutsideChanges(what string, current, planned *fleet.Window, items []*folder.Item) {
	before, after := resolutions(current), resolutions(planned)
	for _, key := range slices.SortedFunc(maps.Keys(after), compareKeys) {
		if before[key] == nil || slices.Equal(before[key], after[key]) {
			continue
		}

		name, _ := fleet.CutSelector(key.name)
		outsideDocument := key.kind == documentName && find(items, folder.Document, name) == nil
		outsideRunbook := key.kind == runbookName && find(items, fleet.RunbookType, name) == nil
		switch {
		case key.kind == hostNames:
			p.warnf("review them with: fleet node ls", "%s: %s now resolves to different hosts", what, key.name)
		case outsideDocument, outsideRunbook:
			p.warnf("review it with: fleet "+key.kind+" diff "+name,
				"%s: this change runs another version of %s, which is not in the folder", what, name)
		}
	}
}

// windowText returns the stored form of a window as a file, followed by comments that show
// what its names resolve to, such as "# document deploy: version 3, SHA256 9f86d081884c".
func windowText(content []byte) ([]byte, error) {
	w, err := window.Parse(content)
	if err != nil {
		return nil, err
	}
	return withResolutions(folder.WriteWindow("", w), w), nil
}

func withResolutions(text []byte, w *fleet.Window) []byte {
	all := resolutions(w)
	for _, key := range slices.SortedFunc(maps.Keys(all), compareKeys) {
		for _, value := range all[key] {
			text = fmt.Appendf(text, "# %s %s: %s\n", key.kind, key.name, value)
		}
	}
	return text
}
