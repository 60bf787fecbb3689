package raftfsm

// Roles select hosts by label, so a voter that forged a label in a Raft snapshot could widen a
// role. Restore therefore requires a proof for a label, which is one of:
//
//   - a signed AddTags request; these are stored from feature level entry.Level5
//   - the activation that the host joined with
//   - the proof for the host that it replaced
//
// An "access label" is one by which any role has ever selected hosts.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// updateLabelProofs updates the stored proofs after a host's labels have changed. added is the request
// that set labels, or nil if labels were removed.
func (s *step) updateLabelProofs(id fleet.NodeID, added *entry.Authority) error {
	if s.Features() < signedLabelsLevel {
		return nil
	}
	if added != nil {
		s.storeRequest(entry.KindAddTags, labelObject(id, s.index), added)
	}

	labels := s.Node(id).Labels
	rows := s.RequestsBelow(entry.KindAddTags, string(id)+"/")
	needed, err := s.neededLabelRequests(rows, labels)
	if err != nil {
		return err
	}
	for i, row := range rows {
		if !slices.Contains(needed, i) {
			s.DeleteRequest(row)
		}
	}
	return nil
}

// neededLabelRequests returns the indexes of the rows that must be kept as proofs. rows are a
// host's AddTags requests in log order, and labels are its current labels.
//
// A current label needs the newest request that set it. An access label needs both its oldest and
// its newest request, even if the host no longer has it, because Restore must be able to verify what
// a role allowed while the host had it. That can include the newer requests for the label itself,
// which only the oldest one can justify.
func (s *step) neededLabelRequests(rows []*state.Request, labels map[string]string) ([]int, error) {
	oldest, newest := map[state.Label]int{}, map[state.Label]int{}
	for i, row := range rows {
		req, err := entry.ParseAddTags(row.Request)
		if err != nil {
			return nil, err
		}
		for _, tag := range req.Tags {
			label := state.Label(tag)
			isAccessLabel := s.IsAccessLabel(label)
			if isAccessLabel || containsLabel(labels, label) {
				newest[label] = i
			}
			if _, seen := oldest[label]; isAccessLabel && !seen {
				oldest[label] = i
			}
		}
	}

	needed := slices.Collect(maps.Values(oldest))
	return slices.AppendSeq(needed, maps.Values(newest)), nil
}

func containsLabel(labels map[string]string, label state.Label) bool {
	value, has := labels[label.Key]
	return has && value == label.Value
}

// labelObject returns the key under which a label request is stored: the host's ID and the log
// index, as in "ID/00000000000004d2". The width is fixed, so a host's keys sort in log order.
func labelObject(id fleet.NodeID, index uint64) string { return fmt.Sprintf("%s/%016x", id, index) }

// labelSet maps each label to the labelObject of the first request that set it, or to initialLabel.
type labelSet map[state.Label]string

// initialLabel marks a label that a host started with. It sorts before every labelObject.
const initialLabel = ""

func (set labelSet) add(labels map[string]string, object string) {
	for key, value := range labels {
		l := state.Label{Key: key, Value: value}
		if !set.has(l) {
			set[l] = object
		}
	}
}

func (set labelSet) has(l state.Label) bool {
	_, ok := set[l]
	return ok
}

// hadBefore reports whether l was set earlier in the log than the request stored as object.
func (set labelSet) hadBefore(l state.Label, object string) bool {
	return set.has(l) && set[l] < object
}

// labelProofs finds the labels that hosts provably have or had.
type labelProofs struct {
	state.View

	// known is a trusted earlier state, or nil. For a host in that state, only its labels there
	// and later requests count as proof, so that an old request cannot bring back a removed label.
	known *state.Store

	// These cache the results of labelProofs.of and labelProofs.enrolledWith.
	hosts       map[fleet.NodeID]labelSet
	activations map[fleet.ActivationID]map[string]string
}

func newLabelProofs(v state.View, known *state.Store) *labelProofs {
	return &labelProofs{
		View:        v,
		known:       known,
		hosts:       map[fleet.NodeID]labelSet{},
		activations: map[fleet.ActivationID]map[string]string{},
	}
}

// of returns the provable labels of an enrolled or removed host. It skips requests that fail to parse.
func (p *labelProofs) of(id fleet.NodeID) labelSet {
	if set, ok := p.hosts[id]; ok {
		return set
	}
	set := labelSet{}
	p.hosts[id] = set // cached first, so that the recursion through addInitialLabels always ends

	n := p.Node(id)
	if r := p.Removal(id); r != nil {
		n = &r.Node
	}
	if n == nil {
		return set
	}
	p.addInitialLabels(set, n)

	for _, row := range p.RequestsBelow(entry.KindAddTags, string(id)+"/") {
		if p.known != nil && p.known.Request(row.Kind, row.Object) != nil {
			continue // the trusted state has applied this request, and may have removed its labels since
		}
		req, err := entry.ParseAddTags(row.Request)
		if err == nil && req.ResourceId == string(id) {
			set.add(entry.Labels(req.Tags), row.Object)
		}
	}
	return set
}

// addInitialLabels adds the labels that need no AddTags request: those in the trusted state, or else
// those of the host that n replaced, or else those that it enrolled with.
func (p *labelProofs) addInitialLabels(set labelSet, n *fleet.Node) {
	switch {
	case p.known != nil && p.known.Host(n.ID) != nil:
		set.add(p.known.Host(n.ID).Labels, initialLabel)
	case n.Replaces != "":
		for label := range p.of(n.Replaces) {
			set[label] = initialLabel
		}
	default:
		set.add(p.enrolledWith(n.Activation), initialLabel)
	}
}

// EnrollmentLabels returns the labels with which an enrolled or removed host joined the fleet.
func EnrollmentLabels(v state.View, n *fleet.Node) map[string]string {
	if replaced := v.Removal(n.Replaces); replaced != nil {
		return replaced.Node.Labels
	}
	return newLabelProofs(v, nil).enrolledWith(n.Activation)
}

// enrolledWith returns the labels that an activation gives, or nil if its request is missing or
// invalid. The first host has no activation: its labels are in the fleet's signed genesis record.
func (p *labelProofs) enrolledWith(id fleet.ActivationID) map[string]string {
	labels, ok := p.activations[id]
	if !ok {
		labels = p.readEnrollmentLabels(id)
		p.activations[id] = labels
	}
	return labels
}

// readEnrollmentLabels is enrolledWith without the cache. What cannot be parsed proves no labels.
func (p *labelProofs) readEnrollmentLabels(id fleet.ActivationID) map[string]string {
	if isFirstHost := id == ""; isFirstHost {
		genesis, _, err := identity.ParseGenesis(p.Fleet().Signed, p.Fleet().ID)
		if err != nil {
			return nil
		}
		return genesis.Node.Labels
	}

	row := p.Request(entry.KindCreateActivation, string(id))
	if row == nil {
		return nil
	}
	req, err := entry.ParseCreateActivation(row.Request)
	if err != nil {
		return nil
	}
	return entry.Labels(req.Tags)
}

// requireSignedLabels rejects rules that select a host by a label with no stored signed
// request. The operator can fix this by setting the label again.
func (s *step) requireSignedLabels(rules []fleet.AccessRule) error {
	proofs := newLabelProofs(s.View, nil)
	for _, rule := range rules {
		for _, key := range slices.Sorted(maps.Keys(rule.Labels)) {
			label := state.Label{Key: key, Value: rule.Labels[key]}
			if s.IsAccessLabel(label) {
				continue // checked when a role first used it
			}

			if names := proofs.hostsWithoutProof(label); len(names) > 0 {
				hosts := nodeset.Fold(names)
				return fleet.CodeErrorf(fleet.Conflict, fleet.CodeUnsignedLabels,
					"the label %s=%s was set on %.400s by an earlier release, which did not keep its signature", key, label.Value, hosts).
					WithHint("check that these hosts should have it, then set it again: fleet node label '%.400s' '%s=%s'",
						hosts, key, label.Value)
			}
		}
	}
	return nil
}

// hostsWithoutProof returns the names of the hosts that have a label, but no proof for it.
func (p *labelProofs) hostsWithoutProof(label state.Label) (names []string) {
	for _, n := range p.Nodes() {
		if containsLabel(n.Labels, label) && !p.of(n.ID).has(label) {
			names = append(names, n.Name)
		}
	}
	return names
}

// checkLabels verifies the labels in a snapshot. If this replica has reached entry.Level5, its own
// state is the trusted one (proofs.known), and every label needs a proof. Otherwise only access labels
// do, because the requests for other labels may date from before requests were stored.
func (r *restorer) checkLabels(proofs *labelProofs) error {
	nodes := r.step.Nodes()
	if proofs.known != nil {
		// If a host could be omitted, a later snapshot could add it again with its activation's labels.
		for _, n := range proofs.known.Nodes() {
			if r.step.Host(n.ID) == nil {
				return fmt.Errorf("node %s is neither enrolled nor removed", n.ID)
			}
		}
		for _, removal := range r.step.Removals() {
			nodes = append(nodes, &removal.Node)
		}
	}

	for _, n := range nodes {
		for _, key := range slices.Sorted(maps.Keys(n.Labels)) {
			label := state.Label{Key: key, Value: n.Labels[key]}
			needsProof := proofs.known != nil || r.step.IsAccessLabel(label)
			if needsProof && !proofs.of(n.ID).has(label) {
				return fmt.Errorf("no signed request for the label %s=%s of node %s", key, label.Value, n.ID)
			}
		}
	}
	return nil
}

// checkLabelObject requires that a request for labels is stored under its host.
func checkLabelObject(row *state.Request) error {
	req, err := entry.ParseAddTags(row.Request)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(row.Object, req.ResourceId+"/") {
		return fmt.Errorf("the request for labels of node %s is stored as %.64s", req.ResourceId, row.Object)
	}
	return nil
}
