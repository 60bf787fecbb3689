package scheduler

// Agents of release 0.2.0 report a patch run as successful even if they could not refresh
// their package lists. Only their output says so.

import (
	"bytes"
	"context"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

const maxPatchOutput = 4 << 20

// doubtful reports whether a host's patch command may have failed despite reporting success.
// Hosts on the leader's release, or on 0.3.0 or later, are trusted without reading their output.
// Unreadable output counts as doubtful.
func (h *hostView) doubtful(c *fleet.Command, row *fleet.Invocation) bool {
	id := c.Targets[row.Index]
	if seen := h.seen(id); seen.Associations || seen.Version == h.host.Version() { // 0.3.0 added associations
		return false
	}

	ctx, cancel := context.WithTimeout(h.ctx, outputTimeout)
	defer cancel()
	detail, err := h.host.Detail(ctx, c, row)
	if err != nil {
		return true
	}
	if detail == nil {
		return false
	}

	for _, step := range detail.Steps {
		if step.Plugin != definition.PatchAction {
			continue
		}
		output, err := readStream(ctx, h.host, id, &step.Stdout, maxPatchOutput)
		if err != nil || bytes.Contains(output, []byte(definition.StaleListsNote)) {
			return true
		}
	}
	return false
}
