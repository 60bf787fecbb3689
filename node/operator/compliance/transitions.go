package compliance

// A finding is the status of one rule on one host. To report only changes, even across a change of
// leader, findings are kept in the replicated state as conditions, which are key-value pairs:
//
//	finding/HOST-ID/RULE = STATUS SEVERITY DIGEST REPORT-TIME
//
// A condition exists from the first violation until the rule no longer applies to the host, so
// compliant fleets store and report nothing.
//
// Committing an entry.Note sets one condition, and can also write a line to the audit trail. Hosts
// with the same change share one line.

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

// clearCondition is the value that deletes a condition.
const clearCondition = ""

func conditionKey(host fleet.NodeID, rule string) string {
	return conditionPrefix + string(host) + "/" + rule
}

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

	const hexDigits = 16
	text := fmt.Append(nil, f.Title+f.CVEs, "\n", f.Severity, patches)
	return fleet.Sum(text).String()[:hexDigits]
}

// transitions groups the hosts that have the same change.
type transitions struct {
	groups [][]entry.Note // each group's first note carries the audit line
	open   map[string]int // index of the group being filled, by audit line
}

// add records that a host's finding has changed from previous to f. value is the new value of its condition.
func (t *transitions) add(h fleet.AuditHost, f *findingspec.Finding, previous findingspec.Status, value string) {
	line := f.Activity(previous)
	key, _ := json.Marshal(line) // cannot fail: the line has only strings
	note := entry.Note{Condition: conditionKey(h.ID, f.Rule), Value: value}

	// Join the group with the same audit line, unless that line cannot list another host.
	if i, ok := t.open[string(key)]; ok && len(t.groups[i]) < entry.MaxLineHosts {
		first := &t.groups[i][0]
		first.Hosts = append(first.Hosts, h)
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

// forgetCVEs clears the digest of a host's violation of ExploitedRule, without an audit line.
//
// A host with incomplete data becomes unknown, not compliant, when its exploited CVEs are fixed.
// An unknown host keeps its recorded violation. If the same CVEs returned, they would match the
// old digest and go unreported.
func (t *transitions) forgetCVEs(host fleet.NodeID, old recorded) {
	if !old.status.Violated() || old.digest == noDigest {
		return
	}
	old.digest = noDigest
	note := entry.Note{Condition: conditionKey(host, ExploitedRule), Value: old.String()}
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
		t.add(h, finding, old.status, clearCondition)
	}
}

// entries packs whole groups into log entries. A line is thus committed together with the
// conditions of all its hosts, and a leader change can neither lose nor repeat it.
func (t *transitions) entries() (all [][]entry.Note) {
	lastSize := 0 // bytes in the last entry
	for _, group := range t.groups {
		groupSize := len(wire.MustMarshal(group))
		last := len(all) - 1
		fits := last >= 0 && lastSize+groupSize <= maxEntry && len(all[last])+len(group) <= entry.MaxNotes
		if fits {
			all[last] = append(all[last], group...)
			lastSize += groupSize
		} else {
			all = append(all, group)
			lastSize = groupSize
		}
	}
	return all
}
