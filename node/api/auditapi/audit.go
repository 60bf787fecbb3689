package auditapi

// Each voter keeps a copy of the audit trail. Its lines are numbered (Seq), and each has the hash of
// the line before it. The replicated state has the head: the number and hash of the newest line.
// A voter's copy can have gaps.
//
// An export starts with a checkpoint, which lists its range of lines, its gaps and some hashes. Each
// voter derives the checkpoint from its own copy and signs that, so a signature is valid only if the
// copies agree. An export needs the signatures of Trust.K voters.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

// ListAudit streams the audit lines that match a search.
func (h *Handlers) ListAudit(ctx context.Context, c *apicall.Call, req *fleet.ListAuditRequest) error {
	return h.auditStream(ctx, c, func(ctx context.Context, store *state.Store, send func([]byte) error) (any, error) {
		return h.list(ctx, c, store, req, send)
	})
}

// ExportAudit streams the audit lines of a period, with a signed checkpoint.
func (h *Handlers) ExportAudit(ctx context.Context, c *apicall.Call, req *fleet.ExportAuditRequest) error {
	return h.auditStream(ctx, c, func(ctx context.Context, store *state.Store, send func([]byte) error) (any, error) {
		return h.export(ctx, c, store, req, send)
	})
}

// VerifyAudit reports whether each voter's trail is intact.
func (h *Handlers) VerifyAudit(ctx context.Context, c *apicall.Call, _ *fleet.VerifyAuditRequest) error {
	return h.auditStream(ctx, c, func(ctx context.Context, store *state.Store, send func([]byte) error) (any, error) {
		return h.verify(ctx, store)
	})
}

func (h *Handlers) list(ctx context.Context, c *apicall.Call, store *state.Store, req *fleet.ListAuditRequest,
	send func([]byte) error) (*fleet.ListAuditResult, error) {
	hostIDs := func(name string) (ids []fleet.NodeID) {
		for _, n := range store.NodesByName(name) {
			ids = append(ids, n.ID)
		}
		return ids
	}

	sc, err := c.ScopeIn(store) // the stream's heartbeat replaces c.Scope
	if err != nil {
		return nil, err
	}
	redact := func(line []byte) []byte {
		line, _ = auditformat.Redact(line)
		line, _ = hideOutput(sc, line)
		return line
	}

	result, err := h.Trail.Search(ctx, req, store.Audit(), hostIDs, redact, send)
	if err != nil {
		return nil, err
	}
	result.Voter = clusterview.HostName(store, h.Self)
	return result, nil
}

// export sends a checkpoint that the voters have signed, followed by the lines that it covers.
func (h *Handlers) export(ctx context.Context, c *apicall.Call, store *state.Store, req *fleet.ExportAuditRequest,
	send func([]byte) error) (*struct{}, error) {
	trail := h.Trail
	head := store.Audit()
	lines, err := trail.Between(ctx, req.Period, head.Seq)
	if err != nil {
		return nil, err
	}
	gaps, err := trail.Gaps(ctx, lines)
	if err != nil {
		return nil, err
	}

	unsealed, err := h.findUnsealed(ctx, lines)
	if err != nil {
		return nil, err
	}
	if err := unsealed.authorize(c, store); err != nil {
		return nil, err
	}

	if err := h.checkExportedOutput(ctx, c, store, lines); err != nil {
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
	signed.Signatures, err = h.signCheckpoint(ctx, store, signed.Checkpoint, check)
	if err != nil {
		return nil, err
	}
	checkpointLine, err := json.Marshal(signed)
	if err != nil {
		return nil, fmt.Errorf("encode checkpoint: %w", err)
	}

	// Record the export before any of it is sent.
	read := fleet.Activity{
		Kind:     fleet.AuditRead,
		Action:   c.Op.Name,
		Outcome:  fleet.OutcomeSuccess,
		Operator: c.Caller.Operator,
		Parent:   c.Caller.Parent,
		Address:  c.Request.RemoteAddr,
		Target:   lines.String(),
	}
	c.AddNote(read)
	for _, secretRead := range audit.SecretReads(read, unsealed.secrets()) {
		c.AddNote(secretRead)
	}

	if err := send(checkpointLine); err != nil {
		return nil, err
	}
	err = trail.Read(ctx, lines.First, lines.Last, func(seq uint64, line []byte) error {
		containsLine := func(gap fleet.AuditRange) bool { return gap.First <= seq && seq <= gap.Last }
		if slices.ContainsFunc(gaps, containsLine) {
			return nil // the line arrived after the checkpoint declared it missing
		}
		return send(line)
	})
	return &struct{}{}, err // an export has an empty summary
}

// signCheckpoint returns as soon as enough voters have signed, so that an offline voter causes
// no delay.
func (h *Handlers) signCheckpoint(ctx context.Context, store *state.Store, point []byte,
	req *rpc.CheckAuditRequest) (map[fleet.NodeID][]byte, error) {
	ctx, stopAsking := context.WithCancel(ctx)
	defer stopAsking()

	trust := store.Trust()
	signatures := map[fleet.NodeID][]byte{}
	var refusals []string
	h.checkOnVoters(ctx, trust, req, func(v identity.TrustVoter, resp *rpc.CheckAuditResponse, err error) {
		if err == nil && !identity.Verify(v.Key, identity.UseAudit, point, resp.Signature) {
			err = errors.New("its audit trail differs")
		}
		if err != nil {
			refusals = append(refusals, fmt.Sprintf("\n%s: %v", clusterview.HostName(store, v.Node), err))
			return
		}

		signatures[v.Node] = resp.Signature
		if len(signatures) == trust.K {
			stopAsking()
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

// checkOnVoters asks all voters at once. It serializes the calls of each, which therefore needs no lock.
func (h *Handlers) checkOnVoters(ctx context.Context, trust *identity.Trust, req *rpc.CheckAuditRequest,
	each func(identity.TrustVoter, *rpc.CheckAuditResponse, error)) {
	var all sync.WaitGroup
	var mu sync.Mutex
	for _, v := range trust.Voters {
		all.Go(func() {
			resp, err := h.CheckAudit(ctx, v.Node, req)
			mu.Lock()
			defer mu.Unlock()
			each(v, resp, err)
		})
	}
	all.Wait()
}

// verify has every voter check its trail, and compares their hashes with this voter's.
func (h *Handlers) verify(ctx context.Context, store *state.Store) (*fleet.VerifyAuditResult, error) {
	head := store.Audit()
	result := &fleet.VerifyAuditResult{Last: head.Seq, Hash: head.Hash.String()}

	check := &rpc.CheckAuditRequest{Head: head.Seq}
	h.checkOnVoters(ctx, store.Trust(), check, func(voter identity.TrustVoter, resp *rpc.CheckAuditResponse, err error) {
		v := fleet.VoterAudit{InstanceId: voter.Node, Name: clusterview.HostName(store, voter.Node)}
		if err != nil {
			v.Status = fleet.AuditUnknown
			v.Reason = fmt.Sprintf("%.500s", err)
		} else {
			v.First = resp.First
			v.Problems = resp.Problems
			v.MoreProblems = resp.More
			v.Status, v.Reason = h.trailStatus(store, head, resp)
		}
		result.Voters = append(result.Voters, v)
	})

	slices.SortFunc(result.Voters, func(a, b fleet.VoterAudit) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.InstanceId, b.InstanceId))
	})
	return result, nil
}

// trailStatus compares a voter's check of its own trail with this voter's head.
func (h *Handlers) trailStatus(store *state.Store, head state.Audit, resp *rpc.CheckAuditResponse) (status, reason string) {
	hasHead := !resp.Hash.IsZero()
	switch {
	case hasHead && resp.Hash != head.Hash:
		return fleet.AuditDiffers, fmt.Sprintf("its audit trail up to Seq %d differs from that of %s",
			head.Seq, clusterview.HostName(store, h.Self))
	case len(resp.Problems) > 0:
		return fleet.AuditDamaged, ""
	case !hasHead:
		return fleet.AuditUnknown, fmt.Sprintf("it no longer has Seq %d", head.Seq)
	}
	return fleet.AuditIntact, ""
}
