package commandapi

// This file serves the output that a running command has written so far. Only its host has that.

import (
	"context"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

const (
	// maxPiecesSoFar ends the response even if the host claims to have ever more output.
	maxPiecesSoFar = 1024

	// pieceTimeout is how long a host may take to send a piece of output that it already has.
	pieceTimeout = 10 * time.Second
)

// running reports whether the host is known to be running the command.
func (r row) running() bool {
	return r.inv.State == fleet.InProgress || r.inv.State == fleet.CancelInProgress
}

// sendOutputSoFar streams one stream of all steps that have started, and does not wait for more.
func (h *Handlers) sendOutputSoFar(ctx context.Context, c *apicall.Call, r row, req *fleet.GetCommandOutputRequest) error {
	wantsStderr := req.Stream == fleet.StreamStderr
	switch {
	case req.StepName != "":
		return fleet.Errorf(fleet.Invalid, "SoFar and StepName are mutually exclusive")
	case !wantsStderr && req.Stream != fleet.StreamStdout && req.Stream != "":
		return errUnknownStream(req.Stream)
	}

	var at rpc.OutputPlace
	caughtUp := false // with the step in at
	for range maxPiecesSoFar {
		// A host holds a request until it has output, unless the request is for a single byte.
		next, err := h.readPiece(ctx, r, at, 1)
		if err != nil {
			return err
		}
		if outputSize(next) == 0 || (caughtUp && next.Next.Step == at.Step) {
			break
		}

		piece, err := h.readPiece(ctx, r, at, rpc.MaxPiece)
		if err != nil {
			return err
		}
		at, caughtUp = piece.Next, outputSize(piece) < rpc.MaxPiece

		output := piece.Stdout
		if wantsStderr {
			output = piece.Stderr
		}
		c.Writer.Header().Set("Content-Type", "application/octet-stream")
		if _, err := c.StreamWriter().Write(output); err != nil {
			return err
		}
	}
	return nil
}

// readPiece asks a host for up to limit bytes of both streams. Its errors are of the kind NotFound,
// so that a client does not repeat the request on every voter.
func (h *Handlers) readPiece(ctx context.Context, r row, at rpc.OutputPlace, limit uint32) (*rpc.ReadOutputResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, pieceTimeout)
	defer cancel()

	req := &rpc.ReadOutputRequest{Command: r.cmd.ID, Attempt: r.cmd.Attempt, From: at, Limit: limit}
	piece, err := h.StateWriter.ReadOutput(ctx, r.node(), req)
	switch {
	case err != nil:
		return nil, fleet.Errorf(fleet.NotFound, "cannot read the output from the host: %s", respond.Public(err).Message)
	case piece.Over:
		return nil, fleet.Errorf(fleet.NotFound, "the host has finished, but its result has not arrived yet").WithHint("try again")
	}
	return piece, nil
}

func outputSize(piece *rpc.ReadOutputResponse) int { return len(piece.Stdout) + len(piece.Stderr) }
