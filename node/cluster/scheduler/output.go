package scheduler

// Each voter reads a host's output itself, by the digests in the host's signed result.

import (
	"context"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/spec/runbook"
)

const (
	outputTimeout  = 10 * time.Second
	outputPatience = 2 * time.Minute // the step fails if the output is unavailable for this long
)

// readStdout returns the standard output of all steps of an invocation, whole or not at all.
func readStdout(ctx context.Context, host Host, c *fleet.Command, row *fleet.Invocation) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, outputTimeout)
	defer cancel()
	detail, err := host.Detail(ctx, c, row)
	if err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%w", err)
	}

	output := []byte{}
	if detail == nil {
		return output, nil
	}
	for i := range detail.Steps {
		stream := &detail.Steps[i].Stdout
		if stream.Truncated() || stream.Stored > uint64(runbook.MaxOutput-len(output)) {
			return nil, fleet.Errorf(fleet.TooLarge, "its output exceeds the limit of %d KiB, or was not kept in full",
				runbook.MaxOutput>>10)
		}

		part, err := readStream(ctx, host, c.Targets[row.Index], stream)
		if err != nil {
			return nil, fleet.Errorf(fleet.Unavailable, "%w", err)
		}
		output = append(output, part...)
	}
	return output, nil
}

func readStream(ctx context.Context, host Host, id fleet.NodeID, stream *runcmd.StreamDetail) ([]byte, error) {
	if stream.Blob.IsZero() {
		return stream.Inline, nil
	}
	r, err := host.Blob(ctx, id, stream.Blob)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return bounded.Read(r, int64(stream.Stored))
}
