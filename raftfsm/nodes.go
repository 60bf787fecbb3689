package raftfsm

// This file enrolls hosts, and changes their addresses and labels. A host joins with an activation,
// which is an operator's signed permission for a limited number of hosts to join until a given time.
//
// A host signs its own address together with an epoch: the time on its clock, in Unix seconds. A change
// needs a higher epoch than the stored one, so an old address cannot be replayed. A stamp is the time
// of a log entry, in Unix nanoseconds.

import (
	"cmp"
	"maps"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// maxEpochAhead is how far an address's epoch may be ahead of the stamp. Without a limit, a
// host with a fast clock could block its own later address changes.
const maxEpochAhead = 10 * time.Minute

// applyEnrol adds a host. A retry with the same agent key returns the existing row, even if the
// activation is no longer valid, because the host may have missed the response.
func applyEnrol(s *step, e *entry.Enrol) (any, error) {
	s.setTime(e.Stamp)
	p, req, err := identity.ParseJoinRequest(e.Request)
	if err != nil {
		return nil, err
	}
	if p.Fleet != s.fleet {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the join request is for fleet %s, this is fleet %s", p.Fleet, s.fleet)
	}

	if n := s.NodeByKey(p.Key); n != nil {
		if !identity.Verify(p.Key, identity.UseJoin, req.Payload, req.AgentSig) {
			return nil, fleet.Errorf(fleet.Unauthenticated, "the join request is not signed by its agent key")
		}
		return n, nil
	}

	id := fleet.NodeIDOf(p.Key)
	if err := s.refuseRemoved(id); err != nil {
		return nil, err
	}
	if s.Node(id) != nil {
		return nil, fleet.Errorf(fleet.Conflict, "host %s is enrolled with a different key", id).
			WithHint("remove this host's data directory and join again to generate a new key")
	}

	a := s.Activation(p.Activation)
	if a == nil {
		return nil, errNoActivation("InvalidActivation", p.Activation)
	}
	if err := req.Verify(a.Key); err != nil {
		return nil, err
	}
	if err := s.checkCanEnroll(a); err != nil {
		return nil, err
	}

	// If a later check fails, the entry's transaction is aborted, which also undoes this use.
	used := *a
	used.Used++
	s.PutActivation(&used)

	n := newNode(&p, a.DefaultName, s.stamp)
	n.Labels = maps.Clone(a.Labels)
	n.Index = s.index

	// The activation's creator may have lost permissions since they signed it.
	creator, err := findActivationCreator(s.View, a)
	if err != nil {
		return nil, err
	}
	if err := s.stillMayEnrol(a, creator, n); err != nil {
		return nil, err
	}
	if a.Replaces != "" {
		if err := s.replace(a, creator, n); err != nil {
			return nil, err
		}
	}

	s.PutNode(n)
	s.PutRequest(&state.Request{Kind: entry.KindEnrol, Object: string(n.ID), Stamp: s.stamp, Request: e.Request})
	return n, nil
}

// checkCanEnroll rejects another host if the activation has expired or is used up, or if the fleet is full.
func (s *step) checkCanEnroll(a *fleet.Activation) error {
	if s.stamp >= a.Expires {
		return fleet.CodeErrorf(fleet.Expired, "InvalidActivation", "activation %s expired at %s; fleet time is %s",
			a.ID, formatTime(a.Expires), formatTime(s.stamp)).WithHint("create another with: fleet activation create")
	}
	if a.Used >= a.Limit {
		return fleet.CodeErrorf(fleet.Throttled, "InvalidActivation", "activation %s has reached its limit: %d of %d hosts enrolled",
			a.ID, a.Used, a.Limit).WithHint("create another with: fleet activation create --limit N")
	}

	// A replacement does not change the number of hosts.
	hosts := s.NodeCount()
	if hosts >= fleet.MaxHosts && a.Replaces == "" && s.Features() >= hostLimitLevel {
		// Do not return Throttled, because joining hosts would retry.
		return fleet.CodeErrorf(fleet.Conflict, fleet.CodeFleetFull,
			"the fleet is full: it has %d hosts, and the limit is %d", hosts, fleet.MaxHosts).
			WithHint("remove unused hosts with fleet node rm and join again, or create a second fleet")
	}
	return nil
}

// newNode builds the row, without labels, for a join request applied at stamp.
func newNode(p *identity.JoinPayload, defaultName string, stamp int64) *fleet.Node {
	// Cap the epoch, so that clock skew at enrollment cannot block the next address change.
	epoch := min(int64(p.Epoch), stamp/int64(time.Second))

	id := fleet.NodeIDOf(p.Key)
	return &fleet.Node{
		ID:           id,
		Name:         cmp.Or(p.Name, defaultName, string(id)),
		Key:          p.Key,
		Address:      p.Address,
		AddressEpoch: uint32(epoch),
		Activation:   p.Activation,
		Enrolled:     stamp,
	}
}

// applyAddress applies a host's signed address change.
func applyAddress(s *step, e *entry.Address) (any, error) {
	s.setTime(e.Stamp)
	c, err := identity.ParseAddressChange(e.Request)
	if err != nil {
		return nil, err
	}
	if c.Fleet != s.fleet {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the address change is for fleet %s, but this is fleet %s", c.Fleet, s.fleet)
	}

	n, err := s.FindNode(c.Node)
	if err != nil {
		return nil, err
	}
	if err := c.Verify(n.Key); err != nil {
		return nil, err
	}

	if c.Epoch == n.AddressEpoch && c.Address == n.Address {
		return n, nil // a retry
	}
	if c.Epoch <= n.AddressEpoch {
		return nil, fleet.Errorf(fleet.Conflict, "the address change of %s is older than its current address", n.Name)
	}
	latestEpoch := (s.stamp + int64(maxEpochAhead)) / int64(time.Second)
	if int64(c.Epoch) > latestEpoch {
		return nil, fleet.Errorf(fleet.Invalid, "the address change of %s was signed at %s, but fleet time is %s",
			n.Name, formatTime(int64(c.Epoch)*int64(time.Second)), formatTime(s.stamp)).WithHint("set the clock on %s", n.Name)
	}

	changed := *n
	changed.Address = c.Address
	changed.AddressEpoch = c.Epoch
	changed.Index = s.index
	s.PutNode(&changed)
	return &changed, nil
}

// addTags sets labels on a host. Policies for session recording select hosts by label, so both addTags
// and removeTags check that the signer, by, does not end a recording without permission.
func addTags(s *step, e *entry.AddTags, by *fleet.Operator) (string, error) {
	req, err := entry.ParseAddTags(e.Request)
	if err != nil {
		return "", err
	}
	if err := checkStillRecorded(s.View, by, req.ResourceId, req.Tags, nil); err != nil {
		return "", err
	}

	s.request = req // for the audit trail
	return s.relabel(req.ResourceId, &e.Authority, func(labels map[string]string) error {
		for _, t := range req.Tags {
			labels[t.Key] = t.Value
		}
		if len(labels) > entry.MaxLabels {
			return fleet.CodeErrorf(fleet.Invalid, "TooManyTagsError", "host %s would have %d labels, exceeding the limit of %d",
				req.ResourceId, len(labels), entry.MaxLabels)
		}
		return nil
	})
}

func removeTags(s *step, e *entry.RemoveTags, by *fleet.Operator) (string, error) {
	req, err := entry.ParseRemoveTags(e.Request)
	if err != nil {
		return "", err
	}
	if err := checkStillRecorded(s.View, by, req.ResourceId, nil, req.TagKeys); err != nil {
		return "", err
	}

	return s.relabel(req.ResourceId, nil, func(labels map[string]string) error {
		for _, key := range req.TagKeys {
			delete(labels, key)
		}
		return nil
	})
}

// relabel applies change to a copy of a node's labels, and stores the result. added is the signed
// request that sets labels, which is kept as their proof. It is nil if labels are removed.
func (s *step) relabel(id string, added *entry.Authority, change func(labels map[string]string) error) (string, error) {
	n := s.Node(fleet.NodeID(id))
	if n == nil {
		if r := s.Removal(fleet.NodeID(id)); r != nil {
			return "", fleet.CodeErrorf(fleet.NotFound, "InvalidResourceId", "%s", state.RemovedText(r))
		}
		return "", fleet.CodeErrorf(fleet.NotFound, "InvalidResourceId", "host %s is not enrolled in this fleet", id)
	}

	changed := *n
	changed.Labels = maps.Clone(n.Labels)
	if changed.Labels == nil {
		changed.Labels = map[string]string{}
	}
	if err := change(changed.Labels); err != nil {
		return "", err
	}
	if len(changed.Labels) == 0 {
		changed.Labels = nil
	}

	changed.Index = s.index
	s.PutNode(&changed)
	return id, s.updateLabelProofs(n.ID, added)
}

func answerNode(s *step, id string) any { return s.Node(fleet.NodeID(id)) }
