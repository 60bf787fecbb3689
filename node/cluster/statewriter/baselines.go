package statewriter

import (
	"context"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
)

// checkPatchSteps rejects a command that would scan or install by the wrong
// baselines. The leader cannot add the right ones, because the request is signed.
func (w *Writer) checkPatchSteps(ctx context.Context, req *entry.SendCommandV1, doc *document.Document, e *entry.SendCommand) error {
	if definition.BuiltIn(req.DocumentName) && !document.Patches(req.DocumentName) {
		return nil
	}
	steps, err := definition.PatchSteps(doc, req.Parameters)
	if err != nil {
		return err
	}
	if len(steps) == 0 {
		return nil
	}

	cmd, err := w.resolveCommand(ctx, e)
	if err != nil {
		return err
	}

	// The patch groups of the targets select the baselines.
	store := w.cfg.FSM.Store().Snapshot()
	groups := map[fleet.NodeID]string{}
	for _, id := range cmd.Targets {
		if n := store.Node(id); n != nil {
			groups[id] = n.Labels[definition.PatchGroup]
		}
	}

	stored := engine.Baselines(store.View)
	for _, s := range steps {
		if s.Inputs["preview"] == "true" && s.Inputs["operation"] != "Scan" {
			return fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "Preview requires Operation=Scan")
		}
		if override, _ := s.Inputs["baselineOverride"].(string); strings.TrimSpace(override) != "" {
			continue
		}
		entries, _ := document.Strings(s.Inputs["baselines"])
		if err := definition.CheckBaselines(entries, stored, groups); err != nil {
			return err
		}
	}
	return nil
}
