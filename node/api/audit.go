package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// auditRoutes are the audit trail's endpoints. Their handlers must not use c.scope, because
// the stream's heartbeat replaces it concurrently.
var auditRoutes = []route{
	streamed(ops.ListAudit, auditStream(listAudit)),
	streamed(ops.ExportAudit, auditStream(exportAudit)),
	streamed(ops.VerifyAudit, auditStream(verifyAudit)),
}

func listAudit(ctx context.Context, c *call, store *state.Store, req *fleet.ListAuditRequest,
	send func([]byte) error) (*fleet.ListAuditResult, error) {
	hostIDs := func(name string) (ids []fleet.NodeID) {
		for _, n := range store.NodesByName(name) {
			ids = append(ids, n.ID)
		}
		return ids
	}

	result, err := c.cfg.Trail.Search(ctx, req, store.Audit(), hostIDs, send)
	if err != nil {
		return nil, err
	}
	result.Voter = nameOf(store, c.cfg.Self)
	return result, nil
}

// exportAudit sends a checkpoint that the voters have signed, followed by the lines that it covers.
func exportAudit(ctx context.Context, c *call, store *state.Store, req *fleet.ExportAuditRequest,
	send func([]byte) error) (*struct{}, error) {
	trail := c.cfg.Trail
	head := store.Audit()
	lines, err := trail.Between(ctx, req.Period, head.Seq)
	if err != nil {
		return nil, err
	}
	gaps, err := trail.Gaps(ctx, lines)
	if err != nil {
		return nil, err
	}

	point, err := trail.Checkpoint(ctx, store.Fleet().ID, head, lines, gaps)
	if err != nil {
		return nil, err
	}
	signed := auditformat.SignedCheckpoint{
		Checkpoint: point.Encode(),
		Trust:      store.Trust().Raw(),
		RootKey:    store.Fleet().Root.Text(),
	}
	check := &rpc.CheckAuditRequest{Head: head.Seq, Export: lines, Gaps: gaps}
	signed.Signatures, err = c.signCheckpoint(ctx, store, signed.Checkpoint, check)
	if err != nil {
		return nil, err
	}
	first, err := json.Marshal(signed)
	if err != nil {
		return nil, fmt.Errorf("encode checkpoint: %w", err)
	}

	if c.cfg.Notes != nil {
		c.cfg.Notes.Add(fleet.Activity{
			Kind:     fleet.AuditRead,
			Action:   c.op.Name,
			Outcome:  fleet.OutcomeSuccess,
			Operator: c.caller.operator,
			Parent:   c.caller.parent,
			Address:  c.req.RemoteAddr,
			Target:   lines.String(),
		})
	}

	if err := send(first); err != nil {
		return nil, err
	}
	return &struct{}{}, trail.Read(ctx, lines.First, lines.Last, func(seq uint64, line []byte) error {
		if slices.ContainsFunc(gaps, func(gap fleet.AuditRange) bool { return gap.First <= seq && seq <= gap.Last }) {
			return nil // the line arrived after the checkpoint declared it missing
		}
		return send(line)
	})
}

// signCheckpoint returns as soon as enough voters have signed, so that an offline voter causes
// no delay.
func (c *call) signCheckpoint(ctx context.Context, store *state.Store, point []byte,
	req *rpc.CheckAuditRequest) (map[fleet.NodeID][]byte, error) {
	ctx, enough := context.WithCancel(ctx)
	defer enough()

	trust := store.Trust()
	signatures := map[fleet.NodeID][]byte{}
	var refusals []string
	c.checkOnVoters(ctx, trust, req, func(v identity.TrustVoter, resp *rpc.CheckAuditResponse, err error) {
		if err == nil && !identity.Verify(v.Key, identity.UseAudit, point, resp.Signature) {
			err = errors.New("its audit trail differs")
		}
		if err != nil {
			refusals = append(refusals, fmt.Sprintf("\n%s: %v", nameOf(store, v.Node), err))
			return
		}

		signatures[v.Node] = resp.Signature
		if len(signatures) == trust.K {
			enough()
		}
	})

	if len(signatures) < trust.K {
		slices.Sort(refusals)
		return nil, fleet.Errorf(fleet.Conflict, "the export needs the signatures of %d voters and has %d:%s",
			trust.K, len(signatures), strings.Join(refusals, "")).
			WithHint("check the voters with \"fleet audit verify\"; if only this one still has the oldest lines, use a later --since")
	}
	return signatures, nil
}

// checkOnVoters asks all voters at once, and calls each for one answer at a time.
func (c *call) checkOnVoters(ctx context.Context, trust *identity.Trust, req *rpc.CheckAuditRequest,
	each func(identity.TrustVoter, *rpc.CheckAuditResponse, error)) {
	var all sync.WaitGroup
	var mu sync.Mutex
	for _, v := range trust.Voters {
		all.Go(func() {
			resp, err := c.cfg.CheckAudit(ctx, v.Node, req)
			mu.Lock()
			defer mu.Unlock()
			each(v, resp, err)
		})
	}
	all.Wait()
}

// verifyAudit has every voter check its trail, and compares their hashes with this voter's.
func verifyAudit(ctx context.Context, c *call, store *state.Store, _ *fleet.VerifyAuditRequest,
	_ func([]byte) error) (*fleet.VerifyAuditResult, error) {
	head := store.Audit()
	result := &fleet.VerifyAuditResult{Last: head.Seq, Hash: head.Hash.String()}

	check := &rpc.CheckAuditRequest{Head: head.Seq}
	c.checkOnVoters(ctx, store.Trust(), check, func(voter identity.TrustVoter, resp *rpc.CheckAuditResponse, err error) {
		v := fleet.VoterAudit{InstanceId: voter.Node, Name: nameOf(store, voter.Node), Status: fleet.AuditIntact}
		if err == nil {
			v.First = resp.First
			v.Problems = resp.Problems
			v.MoreProblems = resp.More
		}

		switch {
		case err != nil:
			v.Status = fleet.AuditUnknown
			v.Reason = fmt.Sprintf("%.500s", err)
		case !resp.Hash.IsZero() && resp.Hash != head.Hash:
			v.Status = fleet.AuditDiffers
			v.Reason = fmt.Sprintf("its audit trail up to Seq %d differs from that of %s", head.Seq, nameOf(store, c.cfg.Self))
		case len(resp.Problems) > 0:
			v.Status = fleet.AuditDamaged
		case resp.Hash.IsZero():
			v.Status = fleet.AuditUnknown
			v.Reason = fmt.Sprintf("it no longer has Seq %d", head.Seq)
		}
		result.Voters = append(result.Voters, v)
	})

	slices.SortFunc(result.Voters, func(a, b fleet.VoterAudit) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.InstanceId, b.InstanceId))
	})
	return result, nil
}
