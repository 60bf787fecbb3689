package recordings

// A summary records who had a session on which host, and when. The host reports it to one voter,
// which stores it and copies it to one other. A listing therefore asks all voters.
//
// An ordinary session is authorized by a command, from which the voter takes most of the summary. An
// emergency session has no command. Its reports carry the root key's signature instead, and also the
// chunks of its recording.

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// listTimeout is how long List waits for the other voters.
const listTimeout = 2 * time.Second

// IndexUsed returns the disk space that session summaries use, in bytes.
func (k *Store) IndexUsed() int64 { return k.index.used.Load() }

func (k *Store) registerSummaryHandlers(s *rpc.Server) {
	rpc.MethodReportSession.Handle(s, k.handleReportSession)
	rpc.MethodCopySession.Handle(s, rpc.IgnorePeer(k.handleCopySession))
	rpc.MethodListSessions.Handle(s, rpc.IgnorePeer(k.handleListSessions))
}

// handleReportSession stores a host's report, and copies it to another voter.
func (k *Store) handleReportSession(ctx context.Context, peer identity.Peer, req *rpc.SessionReport) (*rpc.Empty, error) {
	req.Summary.InstanceId = peer.Node // a host can report only its own sessions
	if err := k.acceptFromHost(ctx, req); err != nil {
		return nil, err
	}

	copied := *req
	copied.Commands = nil
	if err := replicate(ctx, k.host, rpc.MethodCopySession, &copied); err != nil {
		return nil, err
	}

	// This comes last, because after an error the host sends the commands to another voter.
	return &rpc.Empty{}, k.auditCommands(req)
}

func (k *Store) handleCopySession(_ context.Context, req *rpc.SessionReport) (*rpc.Empty, error) {
	return &rpc.Empty{}, k.accept(req)
}

func (k *Store) handleListSessions(ctx context.Context, req *rpc.SessionsRequest) (*rpc.SessionsResponse, error) {
	found, err := k.index.list(ctx, &req.Query)
	return &rpc.SessionsResponse{Sessions: found}, err
}

// sessionOf returns the command of a session on the given host.
func (k *Store) sessionOf(node fleet.NodeID, id fleet.CommandID) (*fleet.Command, error) {
	c := k.host.Store().Command(id)
	if c == nil {
		return nil, fleet.Errorf(fleet.NotFound, "this voter does not know command %s yet", id)
	}
	if c.DocumentName != entry.SessionDocument || len(c.Targets) != 1 || c.Targets[0] != node {
		return nil, fleet.Errorf(fleet.Denied, "command %s is not a session on host %s", id, node)
	}
	return c, nil
}

// accept stores a report if a command or the root key authorized its session.
func (k *Store) accept(req *rpc.SessionReport) error {
	if err := k.authorize(req); err != nil {
		return err
	}
	return k.store(req)
}

// store saves an authorized report: either an encrypted chunk of a recording, or a summary.
func (k *Store) store(req *rpc.SessionReport) error {
	if req.Summary.Emergency && len(req.Sealed) > 0 {
		return k.appendChunk(&rpc.RecordRequest{Command: req.Summary.CommandId, N: req.N, Sealed: req.Sealed})
	}
	return k.index.add(&req.Summary)
}

// authorize verifies a report, and overwrites the fields that the host is not trusted to set.
func (k *Store) authorize(req *rpc.SessionReport) error {
	s := &req.Summary
	if s.Emergency {
		return k.authorizeEmergency(req)
	}
	c, err := k.sessionOf(s.InstanceId, s.CommandId)
	if err != nil {
		return err
	}
	return k.fillFromCommand(s, c)
}

// authorizeEmergency is authorize for a session that the root key signed.
func (k *Store) authorizeEmergency(req *rpc.SessionReport) error {
	s := &req.Summary
	grant := identity.Emergency{Binding: req.Binding, Node: s.InstanceId, Account: s.User}

	// Accept former root keys too, because the host may have been offline while the key changed.
	signed := slices.ContainsFunc(k.host.RootKeys(), func(root fleet.PublicKey) bool {
		return grant.Verify(root, req.Signature)
	})
	if grant.ID() != s.CommandId || !signed {
		return fleet.Errorf(fleet.Denied, "the root key did not authorize session %s on %s", s.CommandId, s.InstanceId)
	}

	s.Name = k.host.NameOf(s.InstanceId)
	s.Operator = fleet.RootOperator
	s.Person = ""
	s.Personal = false
	s.ClaimedAddress = ""
	s.Approval = fleet.CommandApproval{}

	// A wrong clock on the host must not make the summary expire at once, or never.
	if age := k.host.Now().Sub(time.Unix(0, s.Began.Nanos())); age < -day || age > Retention {
		s.Began = fleet.InstantOf(k.host.Now().UnixNano())
	}
	return nil
}

// addFromCommand stores a summary after overwriting the fields that the command determines.
func (k *Store) addFromCommand(s *fleet.SessionSummary, c *fleet.Command) error {
	if err := k.fillFromCommand(s, c); err != nil {
		return err
	}
	return k.index.add(s)
}

func (k *Store) fillFromCommand(s *fleet.SessionSummary, c *fleet.Command) error {
	var parameters map[string][]string
	if err := wire.Unmarshal(c.Parameters, &parameters); err != nil {
		return err
	}

	reason := strings.Join(parameters["reason"], " ")
	s.Reason = strings.ToValidUTF8(reason[:min(len(reason), fleet.MaxSessionReason)], "")
	s.Events = "" // those of an ordinary session are in its command's output
	s.InstanceId = c.Targets[0]
	s.Name = k.host.NameOf(c.Targets[0])
	s.User = c.AccountName()
	s.Personal = c.Personal != nil
	s.Operator = string(c.Operator)
	s.Began = fleet.InstantOf(c.Created)
	s.Person = string(k.host.Store().CommandPerson(c))
	s.ClaimedAddress = clientaddr.InComment(c.Comment)
	s.Approval = raftfsm.ApprovalOfCommand(k.host.Store().View, c)
	return nil
}

// List merges one page of summaries from all voters.
func (k *Store) List(ctx context.Context, q *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error) {
	remote, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	others := k.host.OtherVoters()
	answers := make([]*rpc.SessionsResponse, len(others))
	var wg sync.WaitGroup
	for i, voter := range others {
		wg.Go(func() { answers[i] = k.listOnVoter(remote, voter, q) })
	}

	all, err := k.index.list(ctx, q)
	wg.Wait()
	if err != nil {
		return nil, err
	}

	var result fleet.ListSessionSummariesResult
	for i, answer := range answers {
		if answer == nil {
			result.Unanswered = append(result.Unanswered, k.host.NameOf(others[i]))
			continue
		}
		all = append(all, answer.Sessions...)
	}

	p := newPage(q)
	for i := range all {
		p.add(&all[i])
	}
	result.Sessions = p.trim()
	if len(result.Sessions) == p.size {
		result.NextToken = result.Sessions[p.size-1].Position()
	}
	return &result, nil
}

// listOnVoter returns another voter's page of summaries, or nil if the request fails.
func (k *Store) listOnVoter(ctx context.Context, voter fleet.NodeID, q *fleet.ListSessionSummariesRequest) *rpc.SessionsResponse {
	req := &rpc.SessionsRequest{Query: *q}
	answer, err := rpc.MethodListSessions.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), req)
	if err != nil {
		k.host.Log("recordings").Debug("cannot list a voter's sessions", "peer", voter, "err", err)
		return nil
	}
	return answer
}
