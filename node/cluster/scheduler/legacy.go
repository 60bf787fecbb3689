package scheduler

// Agents of release 143d6b2 report a patch run as successful even if they could not refresh
// their package lists. Only their output says so.

import (
	"bytes"
	"context"
	"io"
	"slices"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

const (
	maxPatchOutput = 4 << 20
	outputTimeout  = 10 * time.Second
)

// doubtful reports whether a host's successful patch command lacks evidence. The output of
// a host that runs the leader's release is not read; one that cannot be read is doubtful.
func (h *hostView) doubtful(c *fleet.Command, row *fleet.Invocation) bool {
	id := c.Targets[row.Index]
	if h.seen(id).Version == h.host.Version() {
		return false
	}
	ctx, cancel := context.WithTimeout(h.ctx, outputTimeout)
	defer cancel()
	detail, err := h.host.Detail(ctx, c, row)
	return err != nil || detail != nil && slices.ContainsFunc(detail.Steps, func(step runcmd.StepDetail) bool {
		if step.Plugin != definition.PatchAction {
			return false
		}
		output, err := h.output(ctx, id, &step.Stdout)
		return err != nil || bytes.Contains(output, []byte(definition.StaleListsNote))
	})
}

func (h *hostView) output(ctx context.Context, id fleet.NodeID, stream *runcmd.StreamDetail) ([]byte, error) {
	if stream.Blob.IsZero() {
		return stream.Inline, nil
	}
	r, err := h.host.Blob(ctx, id, stream.Blob)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, maxPatchOutput))
}
