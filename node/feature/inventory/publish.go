package inventory

// This file turns the collectors' results into the host's signed report, and serves it. The report
// has one part for each inventory type, with the digest of its content. Quorum members request the
// contents separately, by digest.

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
)

// storedPart is a report part with its packed content.
type storedPart struct {
	inventoryspec.Part
	packed []byte
}

// publish stores the results, and signs a new report if they changed, the last report is old,
// or force is set. It reports whether it signed one. all is set if results has every type.
func (i *Inventory) publish(results []found, all bool, now time.Time, force bool) bool {
	i.mu.Lock()
	defer i.mu.Unlock()

	parts := maps.Clone(i.parts)
	if all { // start empty, because a custom type may have been removed
		clear(parts)
		for _, f := range results {
			if old, ok := i.parts[f.typ]; ok {
				parts[f.typ] = old
			}
		}
	}

	changed := len(parts) != len(i.parts)
	for _, f := range results {
		old := parts[f.typ]
		part := i.nextPart(old, f, now)
		changed = changed || part.Digest != old.Digest || part.Problem != old.Problem
		parts[f.typ] = part
	}
	i.parts = parts

	if !changed && !force && now.Sub(i.made).Abs() < renewAfter {
		return false
	}

	r := Report{Fleet: i.host.Fleet(), Node: i.host.ID(), Made: now.UnixNano()}
	for _, typ := range slices.Sorted(maps.Keys(parts)) {
		r.Parts = append(r.Parts, parts[typ].Part)
	}
	i.signed = r.Sign(i.host.Key())
	i.made = now
	digest := fleet.Sum(i.signed)
	i.digest = &digest
	return true
}

// nextPart applies a collector's result to the stored part of its type.
func (i *Inventory) nextPart(old storedPart, f found, now time.Time) storedPart {
	var packed []byte
	err := f.err
	if err == nil {
		packed, err = f.content.Pack()
	}

	part := old
	switch {
	case err == errUnchanged: //nolint:errorlint // never wrapped
		part.Captured = now.UnixNano()
	case errors.Is(err, inventoryspec.ErrUnsupported):
		part = storedPart{Part: inventoryspec.Part{Type: f.typ, Problem: problem(err)}}
	case err != nil:
		// The last good content stays in the report, with its original capture time.
		part.Type = f.typ
		part.Problem = problem(err)
		if part.Problem != old.Problem {
			i.host.Log("inventory").Warn("failed to collect inventory", "type", f.typ, "err", err)
		}
	default:
		part.Part = inventoryspec.Part{Type: f.typ, Digest: fleet.Sum(packed), Size: uint32(len(packed)), Captured: now.UnixNano()}
		part.packed = packed

		// The file of a custom type can specify an earlier capture time.
		if at := f.content.Captured(); at.Unix() > 0 && at.Before(now) {
			part.Captured = at.UnixNano()
		}
	}
	return part
}

func problem(err error) string {
	msg := inventoryspec.Sanitize(err.Error())
	if len(msg) > maxProblem {
		msg = strings.ToValidUTF8(msg[:maxProblem], "")
	}
	return msg
}

// Digest returns the digest of the newest report, or nil if there is none yet.
func (i *Inventory) Digest() *fleet.Digest {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.digest
}

// Answer serves the report and its contents to quorum members.
func (i *Inventory) Answer(s *rpc.Server) {
	rpc.MethodInventory.Handle(s, func(ctx context.Context, _ identity.Peer, req *rpc.InventoryRequest) (*rpc.InventoryResponse, error) {
		if req.Collect {
			if err := i.Collect(ctx); err != nil {
				return nil, err
			}
		}
		return i.answer(req.Contents), nil
	})
}

// answer returns the newest report, and as many of the wanted contents as fit. The caller
// requests the rest again.
func (i *Inventory) answer(wanted []fleet.Digest) *rpc.InventoryResponse {
	i.mu.Lock()
	defer i.mu.Unlock()

	resp := &rpc.InventoryResponse{Signed: i.signed}
	room := rpc.MaxInventory - len(i.signed)
	for _, d := range wanted {
		for _, p := range i.parts {
			if p.Digest == d && len(p.packed) > 0 && len(p.packed) <= room {
				resp.Contents = append(resp.Contents, p.packed)
				room -= len(p.packed)
				break
			}
		}
	}
	return resp
}
