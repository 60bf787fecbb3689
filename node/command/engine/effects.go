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
	if kind == entry.KindDefine {
		effect.Operator = r.owner.Name
	}
	if kind == entry.KindCreateLease {
		effect.Operator = r.owner.Name
		effect.Key = r.owner.Keys[0].ID()
	}
	r.effect = &entry.DerivedEffect{Request: b, Attestation: entry.Attestation{Statement: effect.Encode()}}
	return nil
}

// labelChange is the request of a step that adds or removes labels.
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
func (r *run) labelChange(request any) (req labelChange, hosts []fleet.NodeID, _ error) {
	b, _ := json.Marshal(request) // cannot fail: request was decoded from JSON
	if err := wire.StrictJSON(b, &req); err != nil {
		return req, nil, fleet.Errorf(fleet.Invalid, "invalid inputs: %v", err)
	}

	// Convert tag keys to label keys. A key that must not be set is left as it is, and is rejected
	// later as an invalid label key.
	for i, t := range req.Tags {
		if tagkey.CheckSettable(t.Key) == nil {
			req.Tags[i].Key = r.labelKey(t.Key)
		}
	}
	for i, key := range req.TagKeys {
		req.TagKeys[i] = r.labelKey(key)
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

// createTags labels the next host of step i, because a record has only one effect.
func (r *run) createTags(i int, s *runbook.Step) {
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
func (r *run) relabel(api string, request any, hostIndex int) (last bool, _ error) {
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
		remove := entry.RemoveTagsFromResourceV1{ResourceType: req.ResourceType, ResourceId: string(n.ID), TagKeys: req.TagKeys}
		err = r.setEffect(entry.KindRemoveTags, remove)
	} else {
		held, err = r.holdLabels(held, n, req.Tags, req.Temporary)
		if err != nil {
			return false, err
		}
		add := entry.AddTagsToResourceV1{ResourceType: req.ResourceType, ResourceId: string(n.ID), Tags: req.Tags}
		err = r.setEffect(entry.KindAddTags, add)
	}
	if err != nil {
		return false, err
	}

	r.e.Run.Labels = held
	return hostIndex == len(hosts)-1, nil
}

// holdLabels checks that n has room for tags and, if they are temporary, appends them to held. A label
// that the host already has permanently is not held, so that it stays after the run.
func (r *run) holdLabels(held []fleet.HeldLabel, n *fleet.Node, tags []entry.Tag, temporary bool) ([]fleet.HeldLabel, error) {
	count := len(n.Labels)
	for _, t := range tags {
		l := fleet.HeldLabel{Host: n.ID, Key: t.Key, Value: t.Value}
		value, has := n.Labels[t.Key]
		if !has {
			count++
		}
		if !temporary {
			continue
		}

		if has && value != t.Value {
			return nil, fleet.Errorf(fleet.Conflict, "%s already has the label %s=%s, which a temporary label would lose",
				n.Name, t.Key, value)
		}
		permanent := has && !raftfsm.HeldByRun(r.View, l)
		if !permanent {
			held = append(held, l)
		}
	}

	if count > entry.MaxLabels || len(held) > maxHeld {
		return nil, fleet.Errorf(fleet.TooLarge, "a host can have %d labels, and a run %d temporary ones", entry.MaxLabels, maxHeld)
	}
	return held, nil
}

// ParseAccessRequest parses and validates the access request in a signal.
func ParseAccessRequest(req *entry.SignalV1) (*fleet.AccessRequest, error) {
	access := new(fleet.AccessRequest)
	if err := wire.StrictJSON([]byte(req.Content), access); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid request for access: %v", err)
	}
	if most := int64(entry.MaxLeaseLife / time.Second); access.Seconds < 1 || access.Seconds > most {
		return nil, fleet.Errorf(fleet.Invalid, "a lease must last from 1 second to %d days", most/(24*3600))
	}
	return access, nil
}

// issueLease creates the lease for an access request, starting now.
func (r *run) issueLease(req *entry.SignalV1) error {
	access, err := ParseAccessRequest(req)
	if err != nil {
		return err
	}

	until := r.in.Stamp/int64(time.Second) + access.Seconds
	if r.owner.Until != 0 {
		until = min(until, r.owner.Until/int64(time.Second))
	}
	return r.setEffect(entry.KindCreateLease, entry.CreateLeaseV1{
		Name:      access.Name,
		PublicKey: base64.StdEncoding.EncodeToString(access.PublicKey),
		Roles:     []string{req.Role},
		Until:     until,
	})
}
