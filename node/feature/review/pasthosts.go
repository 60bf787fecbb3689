package review

// This file finds the labels that hosts had during a past period, and which of them were voters.

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// findHosts returns the current and removed hosts with some names or IDs, or all of them. It adds the removed
// hosts of the same name, because a review of web1 must include the machine that was web1 last week.
func findHosts(v state.View, wanted []string) ([]*fleet.Node, error) {
	all := v.Nodes()
	for _, removal := range v.Removals() {
		all = append(all, &removal.Node)
	}
	slices.SortStableFunc(all, func(a, b *fleet.Node) int { return cmp.Compare(a.Name, b.Name) })
	if len(wanted) == 0 {
		return all, nil
	}

	known := map[string][]*fleet.Node{}
	for _, n := range all {
		known[n.Name] = append(known[n.Name], n)
		known[string(n.ID)] = append(known[string(n.ID)], n)
	}

	found := map[fleet.NodeID]bool{}
	names := map[string]bool{}
	for _, name := range wanted {
		if known[name] == nil {
			return nil, fleet.Errorf(fleet.NotFound, "no current or removed host is named %.80q", name)
		}
		for _, n := range known[name] {
			found[n.ID] = true
			names[n.Name] = true
		}
	}

	return slices.DeleteFunc(all, func(n *fleet.Node) bool {
		isPredecessor := v.Removal(n.ID) != nil && (names[n.Name] || found[v.Successor(n.ID)])
		return !found[n.ID] && !isPredecessor
	}), nil
}

type labelChange struct {
	at      int64
	set     map[string]string
	removed []string
}

func (c *labelChange) applyTo(labels map[string]string) map[string]string {
	changed := map[string]string{}
	maps.Copy(changed, labels)
	maps.Copy(changed, c.set)
	for _, key := range c.removed {
		delete(changed, key)
	}
	return changed
}

func (h *History) addLabelChange(r *fleet.AuditRecord, at int64) error {
	id := fleet.NodeID(r.Target)
	if _, reviewed := h.labelChanges[id]; !reviewed {
		return nil
	}

	// Not entry's parsers: the line about the end of a temporary label has only part of a request.
	var req struct {
		Tags    []entry.Tag
		TagKeys []string
	}
	if err := json.Unmarshal([]byte(r.Detail["Request"]), &req); err != nil {
		return err
	}
	h.labelChanges[id] = append(h.labelChanges[id], labelChange{at: at, set: entry.Labels(req.Tags), removed: req.TagKeys})
	return nil
}

// A hostState is a period in which a host did not change.
type hostState struct {
	period
	host host
}

// statesOf returns the states of a host during the period, and whether their labels are certain.
func (h *History) statesOf(n *fleet.Node) (states []hostState, sure bool) {
	life := period{n.Enrolled, never}
	if removal := h.store.Removal(n.ID); removal != nil {
		life.to = removal.At
	}

	changes := h.labelChanges[n.ID]
	var times []int64
	for _, change := range changes {
		times = append(times, change.at)
	}
	for _, change := range h.voterChanges {
		times = append(times, change.at)
	}
	slices.Sort(times)

	labels, sureFrom := h.firstLabels(n)
	for _, part := range life.within(h.period).splitAt(times) {
		for len(changes) > 0 && changes[0].at <= part.from {
			labels = changes[0].applyTo(labels)
			changes = changes[1:]
		}

		was := *n
		was.Labels = labels
		isVoter := slices.Contains(h.votersAt(part.from), n.ID)
		states = append(states, hostState{part, host{Node: &was, voter: isVoter}})
	}

	// If the remaining changes do not lead to the host's last labels, the trail has missed one.
	for _, change := range changes {
		labels = change.applyTo(labels)
	}
	return states, sureFrom <= h.period.from && maps.Equal(labels, n.Labels)
}

// joinedWithTrail reports whether the trail has all changes of a host. A new fleet starts its trail
// moments after it has enrolled its first host.
func (h *History) joinedWithTrail(n *fleet.Node) bool {
	if h.trimmed {
		return n.Enrolled > h.start
	}
	return n.Enrolled > h.start-int64(time.Minute)
}

// firstLabels returns a host's labels before its first change in the trail. Some of them may be
// wrong before sureFrom.
func (h *History) firstLabels(n *fleet.Node) (labels map[string]string, sureFrom int64) {
	if h.joinedWithTrail(n) {
		return raftfsm.EnrollmentLabels(h.store.View, n), 0
	}

	// A key that the trail never changes has always had its last value.
	labels = map[string]string{}
	maps.Copy(labels, n.Labels)

	earlier := h.accessLabelsBeforeTrail(n)
	for _, change := range h.labelChanges[n.ID] {
		for _, key := range slices.AppendSeq(slices.Clone(change.removed), maps.Keys(change.set)) {
			delete(labels, key)
		}
	}
	for key, value := range earlier {
		if changed, found := h.firstChangeOf(n.ID, key); found {
			labels[key] = value
			sureFrom = max(sureFrom, changed) // it may have been removed before the trail starts
		}
	}
	return labels, sureFrom
}

func (h *History) firstChangeOf(id fleet.NodeID, key string) (at int64, found bool) {
	for _, change := range h.labelChanges[id] {
		if _, sets := change.set[key]; sets || slices.Contains(change.removed, key) {
			return change.at, true
		}
	}
	return 0, false
}

// accessLabelsBeforeTrail returns the labels that a host was given before the trail starts, and by which
// a role has ever selected hosts. The state keeps the requests that set those, but not the ones that removed them.
func (h *History) accessLabelsBeforeTrail(n *fleet.Node) map[string]string {
	labels := map[string]string{}
	add := func(given map[string]string) {
		for key, value := range given {
			if h.store.IsAccessLabel(state.Label{Key: key, Value: value}) {
				labels[key] = value
			}
		}
	}

	add(raftfsm.EnrollmentLabels(h.store.View, n))
	for _, row := range h.store.RequestsBelow(entry.KindAddTags, string(n.ID)+"/") {
		if row.Stamp <= h.start {
			req, _ := entry.ParseAddTags(row.Request) // cannot fail: Apply or Restore has parsed it
			add(entry.Labels(req.Tags))
		}
	}
	return labels
}

type voterChange struct {
	at       int64
	voters   []fleet.NodeID
	isFirst  bool // it replaced the voter that created the fleet
	recovery bool
}

func (h *History) addVoterChange(r *fleet.AuditRecord, at int64) {
	change := voterChange{at: at, isFirst: r.Detail["Version"] == "2", recovery: r.Action != fleet.ActionChangeTrust}
	for _, voter := range r.Hosts {
		change.voters = append(change.voters, voter.ID)
	}
	h.voterChanges = append(h.voterChanges, change)
}

// addFirstVoters adds the voters before the first change in the trail.
func (h *History) addFirstVoters() {
	var first voterChange
	founder := h.founder()
	switch {
	case len(h.voterChanges) == 0:
		first.voters = h.store.Trust().VoterIDs()
	case founder != nil && (h.voterChanges[0].isFirst || h.joinedWithTrail(founder)):
		first.voters = []fleet.NodeID{founder.ID}
	case h.period.from < h.voterChanges[0].at:
		h.addGap("the audit trail does not show which hosts were voters before %s, so roles that exclude voters are listed for them too",
			formatTime(h.voterChanges[0].at))
	}
	h.voterChanges = slices.Insert(h.voterChanges, 0, first)
}

// founder returns the host that created the fleet. It is the only one that needed no activation.
func (h *History) founder() *fleet.Node {
	all, _ := findHosts(h.store.View, nil) // it fails only for a name
	if i := slices.IndexFunc(all, func(n *fleet.Node) bool { return n.Activation == "" }); i >= 0 {
		return all[i]
	}
	return nil
}

// votersAt returns the voters at a time, or nil if they are unknown.
func (h *History) votersAt(stamp int64) []fleet.NodeID {
	for _, change := range slices.Backward(h.voterChanges) {
		if change.at <= stamp {
			return change.voters
		}
	}
	return nil
}

// nextRecovery returns when the fleet was first restored or recovered after a time, or never.
func (h *History) nextRecovery(after int64) int64 {
	for _, change := range h.voterChanges {
		if change.recovery && change.at > after {
			return change.at
		}
	}
	return never
}
