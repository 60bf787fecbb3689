package engine

// Besides sending commands, an execution can change a host's labels, store a parameter or issue a
// lease (temporary access). Such a change is an effect: a request that the voters sign in place of an
// operator, and that is committed with the execution's next record. A record has at most one.
//
// A temporary label is held by its run, and is removed when the run ends.

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/runbook"
	"fleet/node/spec/tagkey"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// maxHeld limits the temporary labels of one run.
const maxHeld = 100

// setEffect sets request as this record's effect, if the owner has permission for it.
func (r *run) setEffect(kind entry.Kind, request any) error {
	b, err := json.Marshal(request)
	if err != nil {
		return err
	}
	if err := raftfsm.CheckEffect(r.View, r.owner, kind, b, r.in.Stamp); err != nil {
		return err
	}

	trust := r.Trust()
	effect := entry.Effect{
		Signers:   entry.Signers{Fleet: trust.Fleet, Epoch: trust.Epoch, TrustVersion: trust.Version, Stamp: r.in.Stamp},
		Execution: r.e.ID,
		Kind:      kind,
		Body:      fleet.Sum(b),
	}
	switch kind {
	case entry.KindDefine: // the owner becomes the author of the parameter's new version
		effect.Operator = r.owner.Name
	case entry.KindCreateLease: // the owner becomes the parent of the lease
		effect.Operator = r.owner.Name
		effect.Key = r.owner.Keys[0].ID()
	}

	r.effect = &entry.DerivedEffect{Request: b, Attestation: entry.Attestation{Statement: effect.Encode()}}
	return nil
}

// labelChange is the request of a step that adds or removes labels. SSM calls labels tags.
type labelChange struct {
	ResourceType string      `json:"ResourceType"`
	ResourceID   string      `json:"ResourceId"`
	ResourceIDs  []string    `json:"ResourceIds"` // of runbook.ActionTags, in place of ResourceID
	Tags         []entry.Tag `json:"Tags"`
	TagKeys      []string    `json:"TagKeys"`
	Temporary    bool        `json:"Temporary"`
}

// touches reports whether the request sets or removes the label with this key.
func (c *labelChange) touches(key string) bool {
	return slices.Contains(c.TagKeys, key) || slices.ContainsFunc(c.Tags, func(t entry.Tag) bool { return t.Key == key })
}

// labelChange decodes a request, and resolves its hosts.
func (r *runbookRun) labelChange(request any) (req labelChange, hosts []fleet.NodeID, _ error) {
	b, _ := json.Marshal(request) // cannot fail: request was decoded from JSON
	if err := wire.StrictJSON(b, &req); err != nil {
		return req, nil, fleet.Errorf(fleet.Invalid, "invalid inputs: %v", err)
	}

	// Convert tag keys to label keys. A key that must not be set is left as it is, and is rejected
	// later as an invalid label key.
	for i, t := range req.Tags {
		if tagkey.CheckSettable(t.Key) == nil {
			req.Tags[i].Key = tagkey.Either(t.Key)
		}
	}
	for i, key := range req.TagKeys {
		req.TagKeys[i] = tagkey.Either(key)
	}

	if req.ResourceIDs == nil {
		req.ResourceIDs = []string{req.ResourceID}
	}
	for _, name := range req.ResourceIDs {
		n, err := r.hostNamed(name)
		if err != nil {
			return req, nil, err
		}
		hosts = append(hosts, n.ID)
	}
	return req, hosts, nil
}

// createTags labels the next host of step i. A record has only one effect, so it is called once for
// each host, and the step's count of successes is the index of the next one.
func (r *runbookRun) createTags(i int, s *runbook.Step) {
	api, request, err := s.Call(r.scope)
	if err != nil {
		r.endStep(i, fleet.ExecutionFailed, err)
		return
	}

	counts := &r.e.Steps[i].Counts
	nextHost := counts.Succeeded
	last, err := r.relabel(api, request.Data, nextHost)
	if err != nil {
		r.endStep(i, fleet.ExecutionFailed, err)
		return
	}

	counts.Succeeded++
	if last {
		r.endStep(i, fleet.ExecutionSuccess, nil)
	}
}

// relabel applies the current step's request to one of its hosts, and reports whether that is the last.
func (r *runbookRun) relabel(api string, request any, hostIndex int) (last bool, _ error) {
	req, hosts, err := r.labelChange(request)
	if err != nil {
		return false, err
	}
	step := r.e.Steps[len(r.e.Steps)-1].Task
	if err := r.checkApprovedHosts(step, []fleet.WindowTarget{{InstanceIds: hosts}}); err != nil {
		return false, err
	}
	if hostIndex >= len(hosts) {
		return false, fleet.Errorf(fleet.Conflict, "its hosts changed while it ran")
	}

	// The request supersedes the run's earlier temporary labels with the same keys.
	n := r.Node(hosts[hostIndex])
	held := slices.DeleteFunc(slices.Clone(r.e.Run.Labels), func(l fleet.HeldLabel) bool {
		return l.Host == n.ID && req.touches(l.Key)
	})

	if api == runbook.RemoveTags {
		err = r.removeLabels(n, &req, held)
	} else {
		err = r.addLabels(n, &req, held)
	}
	if err != nil {
		return false, err
	}
	return hostIndex == len(hosts)-1, nil
}

// removeLabels sets the effect that removes labels from n. held lists the temporary labels that the
// run keeps.
func (r *runbookRun) removeLabels(n *fleet.Node, req *labelChange, held []fleet.HeldLabel) error {
	remove := entry.RemoveTagsFromResourceV1{ResourceType: req.ResourceType, ResourceId: string(n.ID), TagKeys: req.TagKeys}
	if err := r.setEffect(entry.KindRemoveTags, remove); err != nil {
		return err
	}
	r.e.Run.Labels = held
	return nil
}

// addLabels sets the effect that adds labels to n. held lists the temporary labels that the run keeps,
// without the new ones.
func (r *runbookRun) addLabels(n *fleet.Node, req *labelChange, held []fleet.HeldLabel) error {
	if req.Temporary {
		added, err := r.labelsToHold(n, req.Tags)
		if err != nil {
			return err
		}
		held = append(held, added...)
	}
	if labelCountWith(n, req.Tags) > entry.MaxLabels || len(held) > maxHeld {
		return fleet.Errorf(fleet.TooLarge, "a host can have %d labels, and a run %d temporary ones", entry.MaxLabels, maxHeld)
	}

	if err := r.checkGrantedLabels(req.Tags); err != nil {
		return err
	}

	add := entry.AddTagsToResourceV1{ResourceType: req.ResourceType, ResourceId: string(n.ID), Tags: req.Tags}
	if err := r.setEffect(entry.KindAddTags, add); err != nil {
		return err
	}
	r.e.Run.Labels = held
	return nil
}

// labelsToHold returns those of the temporary tags that the run must remove from n when it ends. A
// label that the host already has permanently is not among them, so that it stays after the run.
func (r *runbookRun) labelsToHold(n *fleet.Node, tags []entry.Tag) (held []fleet.HeldLabel, _ error) {
	for _, t := range tags {
		l := fleet.HeldLabel{Host: n.ID, Key: t.Key, Value: t.Value}
		value, has := n.Labels[t.Key]
		if has && value != t.Value {
			return nil, fleet.Errorf(fleet.Conflict, "%s already has the label %s=%s, which a temporary label would lose",
				n.Name, t.Key, value)
		}
		permanent := has && !raftfsm.HeldByRun(r.View, l)
		if !permanent {
			held = append(held, l)
		}
	}
	return held, nil
}

// labelCountWith returns how many labels n has once tags are added.
func labelCountWith(n *fleet.Node, tags []entry.Tag) int {
	count := len(n.Labels)
	for _, t := range tags {
		if _, has := n.Labels[t.Key]; !has {
			count++
		}
	}
	return count
}

// ParseAccessRequest parses and validates the access request in a signal.
func ParseAccessRequest(req *entry.SignalV1) (*fleet.AccessRequest, error) {
	access := new(fleet.AccessRequest)
	if err := wire.StrictJSON([]byte(req.Content), access); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid request for access: %v", err)
	}

	const secondsPerDay = 24 * 60 * 60
	maxSeconds := int64(entry.MaxLeaseLife / time.Second)
	if access.Seconds < 1 || access.Seconds > maxSeconds {
		return nil, fleet.Errorf(fleet.Invalid, "a lease must last from 1 second to %d days", maxSeconds/secondsPerDay)
	}
	return access, nil
}

// issueLease creates the lease for an access request, starting now.
func (r *run) issueLease(req *entry.SignalV1) error {
	access, err := ParseAccessRequest(req)
	if err != nil {
		return err
	}

	// The state has times in Unix nanoseconds, but the request takes seconds.
	until := r.in.Stamp/int64(time.Second) + access.Seconds
	if ownerExpires := r.owner.Until != 0; ownerExpires {
		until = min(until, r.owner.Until/int64(time.Second))
	}
	return r.setEffect(entry.KindCreateLease, entry.CreateLeaseV1{
		Name:      access.Name,
		PublicKey: base64.StdEncoding.EncodeToString(access.PublicKey),
		Roles:     []string{req.Role},
		Until:     until,
	})
}
