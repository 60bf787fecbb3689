package patching

// A scan compares a host with a baseline, which defines the approved patches. A host uses the
// baseline of its patch group, or else the default one for its operating system, or else a
// predefined one. This file checks whether another baseline applies now than at the time of the scan.
// If so, the report is stale and the host's compliance is unknown.

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/verdict"
)

const baselineType = "Baseline"

// Values for the fromInventory argument of checkBaselines.
const (
	storedReports = true  // from the inventory
	freshReports  = false // from the command that just ran
)

// checkBaselines compares the baseline of each report with the one that its host has now. It adds
// warnings to the hosts, and marks a stored report as stale if its baseline has changed.
func (set *Set) checkBaselines(ctx context.Context, api *client.Client, fromInventory bool) error {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: baselineType, Contents: true})
	if err != nil {
		return err
	}
	definitions.NoteUnreadable(ctx, baselineType, all.Definitions...)

	index := indexBaselines(all.Definitions)
	if fromInventory {
		// A new version of a baseline that approves the same patches does not make reports stale.
		equivalent, err := set.equivalentBaselines(ctx, api, index.current)
		if err != nil {
			return err
		}
		index.addEquivalent(equivalent)
	}

	requested, _ := fleet.CutSelector(set.baseline)
	for _, h := range set.Hosts {
		if h.Report != nil && h.Report.System() != "" {
			index.annotate(h, requested, fromInventory)
		}
	}
	return nil
}

// A baselineScope is the hosts that a baseline is assigned to. An empty group is the system's default.
type baselineScope struct{ system, group string }

// baselineIndex describes the custom baselines. A reference has the form NAME:VERSION.
type baselineIndex struct {
	byScope    map[baselineScope]string   // the reference for each scope
	onRequest  map[string]bool            // the references that apply only if a command names them
	current    map[string]currentBaseline // by name
	equivalent map[string]earlierBaseline // by reference; only for stored reports
}

func indexBaselines(all []fleet.DefinitionView) *baselineIndex {
	index := &baselineIndex{
		byScope:   map[baselineScope]string{},
		onRequest: map[string]bool{"BaselineOverride": true}, // a baseline that was passed as a parameter
		current:   map[string]currentBaseline{},
	}
	for _, v := range all {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			continue // a baseline from a newer release; patch commands report the error
		}

		reference := fmt.Sprintf("%s:%d", v.Name, v.Version)
		for _, group := range b.PatchGroups {
			index.byScope[baselineScope{system: b.OperatingSystem, group: group}] = reference
		}
		if b.Default {
			index.byScope[baselineScope{system: b.OperatingSystem}] = reference
		}
		index.onRequest[reference] = !b.Default && len(b.PatchGroups) == 0
		index.current[v.Name] = currentBaseline{reference: reference, approvals: approvals(*b), namesRelease: b.NamesRelease()}
	}
	return index
}

// addEquivalent adds earlier versions that approve the same patches as their current successors.
func (index *baselineIndex) addEquivalent(versions map[string]earlierBaseline) {
	index.equivalent = versions
	for reference, old := range versions {
		index.onRequest[reference] = old.unassigned && index.onRequest[old.successor]
	}
}

// groupBaseline returns the reference of the baseline for a host's patch group, or "".
func (index *baselineIndex) groupBaseline(h *Host) string {
	return index.byScope[baselineScope{system: h.Report.System(), group: h.PatchGroup}]
}

// assignedBaseline returns the reference of the baseline that applies to a host now, or "" if that
// is a predefined one.
func (index *baselineIndex) assignedBaseline(h *Host) string {
	systemDefault := index.byScope[baselineScope{system: h.Report.System()}]
	return cmp.Or(index.groupBaseline(h), systemDefault)
}

// annotate adds warnings about a host's baseline, or marks its report as unknown or stale.
// requested is the baseline that the operator named for the scan, if any.
func (index *baselineIndex) annotate(h *Host, requested string, fromInventory bool) {
	warn := func(format string, args ...any) { h.Warnings = append(h.Warnings, fmt.Sprintf(format, args...)) }
	r := h.Report

	groupLacksBaseline := h.PatchGroup != "" && index.groupBaseline(h) == ""
	if groupLacksBaseline && requested == "" {
		warn("no %s baseline names the patch group %q (letter case matters); %s was used", r.System(), h.PatchGroup, r.Baseline)
	}

	// Commands never carry a custom baseline for macOS, so another scan would not help.
	assigned := index.assignedBaseline(h)
	if assigned != "" && r.System() == patchspec.MacSystem {
		r.Unknown = cmp.Or(r.Unknown, "the baseline "+assigned+" applies, but custom baselines are not supported on macOS")
		return
	}

	// A stored report can be from an agent before 0.6.0, to which a rule for the release's suite matched nothing.
	scannedWith, _ := fleet.CutSelector(r.Baseline)
	namesRelease := definition.UnattendedUpgradesBaseline(scannedWith) || index.current[scannedWith].namesRelease
	if namesRelease && r.ReleaseSuite == "" && r.Pending > 0 {
		r.Unknown = cmp.Or(r.Unknown, "the baseline uses "+definition.ReleaseRepository+", which needs 0.6.0 on the host; upgrade it and scan again")
	}

	// A host ignores a requested baseline that is for another operating system.
	if requested != "" && !strings.EqualFold(requested, scannedWith) {
		warn("the baseline %s is not for %s; %s was used", requested, r.System(), r.Baseline)
		return
	}

	// The report of a command that just ran cannot be stale.
	if fromInventory {
		index.markIfStale(h, assigned)
	}
}

// markIfStale marks a host's stored report as stale if another baseline applies now. assigned is the
// reference of that baseline, or empty if it is a predefined one.
func (index *baselineIndex) markIfStale(h *Host, assigned string) {
	r := h.Report
	scannedWith, _ := fleet.CutSelector(r.Baseline)
	switch {
	case assigned == "" && definition.BuiltIn(scannedWith):
		// The host still uses a predefined baseline.
	case assigned != "" && assigned == index.equivalent[r.Baseline].successor:
		// The new version approves the same patches.
	case index.onRequest[r.Baseline] && assigned == "":
		// The scan named this baseline, and no custom one is assigned to the host, so only warn.
		h.Warnings = append(h.Warnings, fmt.Sprintf("scanned with %s instead of the default baseline", r.Baseline))
	default:
		baseline := verdict.Input{Name: "the baseline", Used: r.Baseline, Current: cmp.Or(assigned, "the default")}
		if change := verdict.Stale(baseline); change != "" {
			r.Stale = cmp.Or(r.Stale, fmt.Sprintf("scanned with %s, but %s; run fleet patch scan", r.Baseline, change))
		}
	}
}
