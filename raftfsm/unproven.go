package raftfsm

// A replica rejects most forged snapshots by comparing them with its own state. A backup has
// nothing to be compared with, so Restore must accept rows that an honest fleet can have, but
// that one voter could also have invented. This file finds those rows, so that the operator who
// restores the backup can review them.
//
// A stored request can be authorized in two ways. A proof is the signature of an operator or a lease
// (a temporary key). An attestation has the signatures of voters, who sign for logins, approved leases,
// and the labels and parameters that a runbook sets. trust.json lists the voters, and how many of
// them must sign.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Unproven describes the commands, definitions, labels and other changes in a verified state
// that one voter could have added. current is the fleet's newest trust.json, or nil if that is
// not available. The result is sorted, and contains untrusted text.
func Unproven(v state.View, current *identity.Trust) []string {
	r := &review{state: v, current: current}
	r.reportRequests()
	r.reportDefinitions()
	r.reportUnsignedLabels()
	r.reportUnmatchedTargets()

	slices.Sort(r.found)
	return slices.Compact(r.found)
}

// review collects the result of Unproven. It ignores parse errors, because Restore or Apply has
// already parsed the same bytes.
type review struct {
	state   state.View
	current *identity.Trust
	found   []string
}

func (r *review) reportf(format string, args ...any) {
	r.found = append(r.found, fmt.Sprintf(format, args...))
}

// forgeable reports whether an attestation was signed by a single voter that may no longer sign
// alone. For example, a fleet starts with one voter and grows to three. The first one still has the
// trust.json under which its signature was enough, and can use it for new attestations with any date.
func (r *review) forgeable(a *entry.Attestation) bool {
	if a == nil {
		return false
	}

	// Restore has verified every signature.
	signers := map[fleet.KeyID]bool{}
	for _, s := range a.Signatures {
		signers[s.Key] = true
	}
	if len(signers) > 1 {
		return false
	}

	signerStillSuffices := r.current != nil && a.Names(r.current)
	return !signerStillSuffices
}

// forgeableProof returns a proof if a forgeable login or approved lease signed it, or else nil.
// Leases cannot create operators, roles or leases, so there is no longer chain to follow.
func (r *review) forgeableProof(raw []byte) *identity.SignedProof {
	proof, err := identity.ParseProof(raw)
	if err != nil {
		return nil // the requests of hosts and voters have no proof
	}
	lease := r.state.Lease(proof.Key)
	if lease == nil || !r.forgeable(lease.Attestation) {
		return nil
	}
	return proof
}

func (r *review) reportSigned(what string, proof *identity.SignedProof) {
	r.reportf("%s: only one voter vouches for its author, %s", what, proof.Operator)
}

// reportRequests reports the stored requests that depend on a forgeable attestation, either their own
// or that of the lease that signed them.
func (r *review) reportRequests() {
	for _, row := range r.state.Requests() {
		if r.forgeable(row.Attestation) {
			r.reportf("%s: only one voter vouches for the run that set it", r.describe(row))
		}
		if proof := r.forgeableProof(row.Proof); proof != nil && r.inEffect(row) {
			r.reportSigned(r.describe(row), proof)
		}
	}
}

// inEffect reports whether a request can still influence what runs.
func (r *review) inEffect(row *state.Request) bool {
	id := subjectID(row)
	switch row.Kind {
	case entry.KindSendCommand:
		c := r.state.Command(fleet.CommandID(id))
		return c != nil && c.Open()
	case entry.KindSignal:
		return r.state.Running(id)
	case entry.KindCancelCommand:
		return false
	default:
		return true
	}
}

// subjectID returns the ID of the command, run or host that a request is about. The request is stored
// under that ID, which may be followed by a slash and a suffix, as in "RUN-ID/Stop".
func subjectID(row *state.Request) string {
	id, _, _ := strings.Cut(row.Object, "/")
	return id
}

// describe names the object of a request.
func (r *review) describe(row *state.Request) string {
	id := subjectID(row)
	switch row.Kind {
	case entry.KindSendCommand:
		return "command " + id
	case entry.KindSignal:
		return "a request for run " + id
	case entry.KindAddTags:
		var labels []string
		if req, err := entry.ParseAddTags(row.Request); err == nil {
			for _, tag := range req.Tags {
				labels = append(labels, tag.Key+"="+tag.Value)
			}
		}
		return fmt.Sprintf("label %s on %s", strings.Join(labels, ","), r.state.NodeName(fleet.NodeID(id)))
	default:
		return row.Kind.Operation() + " " + row.Object
	}
}

// reportDefinitions is like reportRequests, for definitions such as documents and parameters. It also
// reports earlier versions, because scheduled work can be pinned to one of them.
func (r *review) reportDefinitions() {
	for _, row := range r.state.SingleDefineRequests() {
		if r.forgeable(row.Attestation) {
			if item, err := parseParameterEffect(row.Request); err == nil {
				r.reportf("parameter %s: only one voter vouches for the run that set it", item.Name)
			}
		}

		proof := r.forgeableProof(row.Proof)
		if proof == nil {
			continue
		}
		req, err := entry.ParseDefine(row.Request)
		if err != nil {
			continue
		}

		typ := strings.TrimPrefix(proof.Operation, entry.DefineOperation) // "DefineDocument" becomes "Document"
		noun := state.DefinitionNoun(typ)
		for _, item := range req.Items {
			r.reportSigned(noun+" "+item.Name, proof)
		}
	}
}

// reportUnsignedLabels reports the labels without a signed request. Restore cannot reject them, because those
// requests were not stored below entry.Level5.
func (r *review) reportUnsignedLabels() {
	proofs := newLabelProofs(r.state, nil)
	hosts := map[state.Label][]string{}
	for _, n := range r.state.Nodes() {
		for key, value := range n.Labels {
			label := state.Label{Key: key, Value: value}
			if !proofs.of(n.ID).has(label) {
				hosts[label] = append(hosts[label], n.Name)
			}
		}
	}

	for label, names := range hosts {
		r.reportf("label %s=%s on %s: it has no signature", label.Key, label.Value, nodeset.Fold(names))
	}
}

// reportUnmatchedTargets reports the hosts of an open command that its selectors do not match. An
// operator signs only the selectors, and the labels at that time are not stored.
func (r *review) reportUnmatchedTargets() {
	for _, c := range r.state.OpenCommands() {
		if len(c.Selectors) == 0 {
			continue // its hosts are signed by ID, and Restore has verified them
		}
		if c.Execution != "" {
			// The command belongs to a run. Recovering a fleet starts a new trust epoch, and voters do not
			// authorize hosts to execute the commands of a run from an earlier one.
			continue
		}

		// If a selector names a removed host, nothing matches and every target is reported.
		matching, _ := r.state.Resolve(nil, c.Selectors)
		slices.Sort(matching)

		var others []string
		for _, id := range c.Targets {
			_, matches := slices.BinarySearch(matching, id)
			if n := r.state.Node(id); n != nil && !matches {
				others = append(others, n.Name)
			}
		}
		if len(others) > 0 {
			r.reportf("command %s: its signed targets do not match %s", c.ID, nodeset.Fold(others))
		}
	}
}
