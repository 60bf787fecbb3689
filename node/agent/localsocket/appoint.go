package localsocket

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
)

// appointTimeout is how long Appoint waits for the quorum's response.
const appointTimeout = 60 * time.Second

// Appoint forwards an operator appointment, signed by the root key, to the quorum. It recovers
// a fleet that has no operators left. It works on any host, because the signature alone
// authorizes it.
func (s *Server) Appoint(ctx context.Context, req fleet.AppointOperatorRequest) (*fleet.CreateOperatorResult, error) {
	ctx, cancel := context.WithTimeout(ctx, appointTimeout)
	defer cancel()

	answer, err := s.appoint(ctx, &rpc.AppointRequest{Request: req.Request, Proof: req.Proof})
	if err != nil {
		return nil, err
	}

	result := new(fleet.CreateOperatorResult)
	if err := json.Unmarshal(answer, result); err != nil {
		return nil, fmt.Errorf("response from the quorum: %w", err)
	}
	return result, nil
}

func (s *Server) appoint(ctx context.Context, req *rpc.AppointRequest) ([]byte, error) {
	if m := s.cfg.Voter(); m != nil {
		return m.StateWriter.Appoint(ctx, req.Request, req.Proof)
	}

	var failures []error
	for _, voter := range s.cfg.Self.Voters() {
		resp, err := rpc.MethodAppoint.Call(ctx, s.cfg.RPC, rpc.QuorumHost(voter), req)
		switch fleet.KindOf(err) {
		case fleet.Unavailable, fleet.Unknown, fleet.NoQuorum, fleet.NotLeader:
			failures = append(failures, fmt.Errorf("%s: %w", s.cfg.View.DisplayName(voter), err))
			continue
		}
		if err != nil {
			return nil, err // the other voters would return the same error
		}
		return resp.Result, nil
	}

	return nil, fleet.Errorf(fleet.NoQuorum, "no voter accepted the request: %w", errors.Join(failures...)).
		WithHint("check whether this host can reach the quorum: fleet status")
}

// ConfirmRootKey gives or withdraws this voter's confirmation for replacing a lost root key.
func (s *Server) ConfirmRootKey(req fleet.ConfirmRootKeyRequest) (*fleet.RootKeyConfirmation, error) {
	m := s.cfg.Voter()
	if m == nil || !s.cfg.Self.Votes() {
		return nil, fleet.Errorf(fleet.Conflict, "%s is not a voter", s.cfg.Self.Name()).
			WithHint("run this on each voter; list them with: fleet quorum ls")
	}

	changed, err := s.cfg.NextRoot.Confirm(req.Key)
	if changed {
		m.Notes().Add(fleet.Activity{
			Kind:    fleet.AuditChange,
			Action:  fleet.ActionConfirmRoot,
			Outcome: fleet.OutcomeSuccess,
			Target:  cmp.Or(req.Key, "withdrawn"),
			Hosts:   raftfsm.AuditHosts(m.Store().View, s.cfg.Self.ID()),
		})
	}
	return cmp.Or(s.cfg.NextRoot.Pending(), &fleet.RootKeyConfirmation{}), err
}
