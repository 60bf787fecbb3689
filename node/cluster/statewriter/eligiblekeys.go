package statewriter

// A voter's key is in trust.json. An eligible host is not listed there, so its key is recorded in
// Raft's configuration. Its certificate alone would not do: certificates do not expire, so one from an
// earlier membership of the same host would be just as valid.

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/quorum"
)

// keyToRecord returns the quorum key of a candidate.
func keyToRecord(cand fleet.NewVoter) (fleet.PublicKey, error) {
	// The voters verify the certificate whenever the host connects.
	cert, err := x509.ParseCertificate(cand.QuorumCertificate)
	if err != nil {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "cannot parse the quorum certificate: %w", err)
	}
	key, ok := cert.PublicKey.(ed25519.PublicKey)
	if !ok {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "the quorum certificate is not for an Ed25519 key")
	}
	return fleet.PublicKey(key), nil
}

// recordMissingKeys records the keys of the hosts that became eligible before release 0.6.0, which did
// not store them. The voters refuse such a host until this has succeeded.
func (w *Writer) recordMissingKeys(ctx context.Context) error {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return err
	}

	var failures []error
	for _, s := range servers {
		if !s.Voter && s.Key.IsZero() {
			failures = append(failures, w.recordCurrentKey(ctx, s))
		}
	}
	return errors.Join(failures...)
}

func (w *Writer) recordCurrentKey(ctx context.Context, s quorum.Server) error {
	key, err := w.fetchQuorumKey(ctx, s.ID)
	if err != nil {
		return fmt.Errorf("fetch the quorum key of %s: %w", s.ID, err)
	}

	done, err := w.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer done()

	// An operator may have removed the host meanwhile, or added it again.
	servers, err := w.cfg.Quorum.Servers()
	if err != nil || !slices.Contains(servers, s) {
		return err
	}
	return w.cfg.Quorum.AddNonvoter(ctx, s.ID, key)
}

// fetchQuorumKey asks a host for the quorum key that it has now.
func (w *Writer) fetchQuorumKey(ctx context.Context, id fleet.NodeID) (fleet.PublicKey, error) {
	ctx, cancel := context.WithTimeout(ctx, w.scaled(probeTime))
	defer cancel()

	// The connection authenticates the host by its agent key.
	resp, err := rpc.MethodCandidate.Call(ctx, w.cfg.RPC, rpc.Agent(id), &rpc.CandidateRequest{})
	if err != nil {
		return fleet.PublicKey{}, err
	}
	candidate, err := identity.ParseCandidate(resp.Candidate)
	if err != nil {
		return fleet.PublicKey{}, err
	}
	return candidate.Quorum, nil
}
