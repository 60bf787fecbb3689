package auditapi

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/feature/review"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/state"
)

// ListPastAccess streams who could reach hosts during a period. Like the trail, it requires Read without limits.
func (h *Handlers) ListPastAccess(ctx context.Context, c *apicall.Call, req *fleet.ListPastAccessRequest) error {
	return h.auditStream(ctx, c, func(ctx context.Context, store *state.Store, send func([]byte) error) (any, error) {
		return h.pastAccess(ctx, c, store, *req, send)
	})
}

func (h *Handlers) pastAccess(ctx context.Context, c *apicall.Call, store *state.Store, req fleet.ListPastAccessRequest,
	send func([]byte) error) (_ *fleet.ListPastAccessResult, err error) {
	req.Period, err = pastPart(req.Period, h.Cluster.FleetTime())
	if err != nil {
		return nil, err
	}
	history, err := review.NewHistory(store, &req)
	if err != nil {
		return nil, err
	}

	search, err := h.list(ctx, c, store, review.HistorySearch(), func(line []byte) error {
		var r fleet.AuditRecord
		if err := json.Unmarshal(line, &r); err != nil {
			return fmt.Errorf("read the audit trail: %w", err)
		}
		return history.Add(&r)
	})
	if err != nil {
		return nil, err
	}

	reviewed := map[fleet.NodeID]bool{}
	result, err := history.Review(ctx, search, req.Account, func(row *fleet.HostAccess) error {
		reviewed[row.InstanceId] = true
		line, err := json.Marshal(row)
		if err != nil {
			return fmt.Errorf("encode access: %w", err)
		}
		return send(line)
	})
	if err != nil {
		return nil, err
	}

	result.Notes, err = h.standbyNotes(ctx, store, reviewed)
	return result, err
}

// pastPart returns the part of a period that has passed, within the range of the log's timestamps.
func pastPart(p fleet.AuditPeriod, now time.Time) (fleet.AuditPeriod, error) {
	if p.Since.IsZero() {
		return p, fleet.Errorf(fleet.Invalid, "a review of past access requires the start of its period")
	}
	if epoch := time.Unix(0, 0); p.Since.Before(epoch) {
		p.Since = epoch
	}
	if p.Until.IsZero() || p.Until.After(now) {
		p.Until = now
	}

	if !p.Since.Before(p.Until) {
		return p, fleet.Errorf(fleet.Invalid, "the period has not started yet, or ends before it starts: fleet time is %s",
			now.UTC().Format(time.RFC3339))
	}
	return p, nil
}

// standbyNotes names the reviewed hosts that are eligible to become voters. Roles treat those as voters,
// but a host's own configuration makes it eligible, so that has no history.
func (h *Handlers) standbyNotes(ctx context.Context, store *state.Store, reviewed map[fleet.NodeID]bool) ([]string, error) {
	eligible, err := h.Cluster.StateWriter.Eligible(ctx)
	if err != nil {
		return nil, err
	}

	var names []string
	for _, id := range eligible {
		if reviewed[id] {
			names = append(names, store.NodeName(id))
		}
	}
	if len(names) == 0 {
		return nil, nil
	}

	const note = "fleet does not record since when %.400s can become a voter, so roles that exclude such hosts are listed too"
	return []string{fmt.Sprintf(note, nodeset.Fold(names))}, nil
}
