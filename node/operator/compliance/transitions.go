package compliance

// Findings are recorded as conditions. A rule and host pair has a condition from its first
// violation until the rule no longer applies to the host, so compliant fleets store and report
// nothing.

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/findingspec"
	"fleet/raftfsm/entry"
)

const (
	conditionPrefix = "finding/"

	// maxFindings limits the findings that are stored as conditions. The rest of
	// entry.MaxConditions is reserved for offline hosts and warnings.
	maxFindings = entry.MaxConditions * 3 / 4

	// maxEntry limits the size of a batch of notes, in bytes, so that audit.Notes commits it as a
	// single log entry.
	maxEntry = 150 << 10
)

// recorded is a committed finding, which is stored as the value of a condition.
type recorded struct {
	status   findingspec.Status
	severity string
	digest   string // hash of the details whose change triggers a new report
	reported int64  // time of the host report that the finding is based on, or of a later one
}

func (r recorded) String() string {
	return fmt.Sprintf("%s %s %s %d", r.status, r.severity, r.digest, r.reported)
}

// recordedFindings returns the conditions by rule and host.
func recordedFindings(v View) (all map[string]map[fleet.NodeID]recorded, count int) {
	all = map[string]map[fleet.NodeID]recorded{}
	for key, value := range v.ConditionValues(conditionPrefix) {
		host, rule, _ := strings.Cut(strings.TrimPrefix(key, conditionPrefix), "/")
		var r recorded
		_, _ = fmt.Sscan(value, &r.status, &r.severity, &r.digest, &r.reported) // a missing field counts as a change
		if all[rule] == nil {
			all[rule] = map[fleet.NodeID]recorded{}
		}
		all[rule][fleet.NodeID(host)] = r
		count++
	}
	return all, count
}

// digest hashes a finding, excluding the fields that change with every scan or installation.
func digest(f *findingspec.Finding) string {
	var patches []any
	if p := f.Patches; p != nil {
		patches = []any{p.Baseline, p.Missing, p.Failed, p.InstalledRejected, p.PendingReboot}
	}
	return fleet.Sum(fmt.Append(nil, f.Title+f.CVEs, "\n", f.Severity, patches)).String()[:16]
}

// transitions groups the hosts that have the same change.
type transitions struct {
	groups [][]entry.Note // each group's first note carries the audit line
	open   map[string]int // index of the group being filled, by audit line
}

// add records a change. An empty value ends the condition.
func (t *transitions) add(h fleet.AuditHost, f *findingspec.Finding, previous findingspec.Status, value string) {
	line := f.Activity(previous)
	key, _ := json.Marshal(line) // cannot fail: the line has only strings
	note := entry.Note{Condition: conditionPrefix + string(h.ID) + "/" + f.Rule, Value: value}

	if i, ok := t.open[string(key)]; ok && len(t.groups[i]) < entry.MaxLineHosts {
		t.groups[i][0].Hosts = append(t.groups[i][0].Hosts, h)
		t.groups[i] = append(t.groups[i], note)
		return
	}

	if t.open == nil {
		t.open = map[string]int{}
	}
	t.open[string(key)] = len(t.groups)
	note.Activity = line
	note.Hosts = []fleet.AuditHost{h}
	t.groups = append(t.groups, []entry.Note{note})
}

// forgetCVEs is for a host that no longer has its exploited CVEs, but is unknown instead of
// compliant, as some hosts always are. The violation remains, but loses its digest, so that the
// same CVEs are reported if they return.
func (t *transitions) forgetCVEs(host fleet.NodeID, old recorded) {
	if !old.status.Violated() || old.digest == noDigest {
		return
	}
	old.digest = noDigest
	note := entry.Note{Condition: conditionPrefix + string(host) + "/" + ExploitedRule, Value: old.String()}
	t.groups = append(t.groups, []entry.Note{note})
}

// archive ends the findings of a rule on some hosts.
func (t *transitions) archive(v View, rule, title string, hosts map[fleet.NodeID]recorded) {
	for _, id := range slices.Sorted(maps.Keys(hosts)) {
		h := fleet.AuditHost{ID: id, Name: v.NodeName(id)}
		if r := v.Removal(id); r != nil {
			h.Name = r.Node.Name
		}

		old := hosts[id]
		finding := &findingspec.Finding{Rule: rule, Title: title, Severity: old.severity, Status: old.status, Archived: true}
		t.add(h, finding, old.status, "")
	}
}

// entries packs whole groups into log entries. A line is thus committed together with the
// conditions of all its hosts, and a leader change can neither lose nor repeat it.
func (t *transitions) entries() (all [][]entry.Note) {
	size := 0
	for _, group := range t.groups {
		bytes := len(wire.MustMarshal(group))
		last := len(all) - 1
		fits := last >= 0 && size+bytes <= maxEntry && len(all[last])+len(group) <= entry.MaxNotes
		if fits {
			all[last] = append(all[last], group...)
			size += bytes
		} else {
			all = append(all, group)
			size = bytes
		}
	}
	return all
}
