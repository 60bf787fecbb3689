package commandapi

// This file completes a host's live output after the command has finished there. Polling (live.go)
// can stop before the end of the output, so the rest is read from the stored copy. piece.Next is the
// client's position: a step of the command, and an offset in each of that step's stdout and stderr.
//
// Two kinds of error are kept apart. A failed read affects only this host, and is reported in its
// result. A failed write to the client ends the stream for all hosts.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
)

// sendRemaining sends the stored output that pull has not sent. It adds the output's sizes and any
// read error to e, and fails only if writing to the watcher fails.
func (l *live) sendRemaining(ctx context.Context, r row, e *fleet.InvocationEvent, piece *fleet.OutputPiece) error {
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-ctx.Done():
		return nil
	}

	detail, err := l.w.handlers.StateWriter.Detail(ctx, r.cmd, r.inv)
	if err != nil {
		e.OutputError = outputError(err) // the client still gets the host's result
	}
	if detail == nil {
		return nil
	}

	for i := range detail.Steps {
		step := &detail.Steps[i]

		// The summaries cover all steps, including those that were already sent.
		addToSummary(&e.Stdout, &step.Stdout)
		addToSummary(&e.Stderr, &step.Stderr)
		if uint32(i) < piece.Next.Step {
			continue
		}

		readErr, err := l.sendStep(ctx, r, step, piece)
		if err != nil {
			return err
		}
		if readErr != nil {
			e.OutputError = outputError(readErr)
		}
		piece.Next = fleet.OutputPlace{InstanceId: r.node(), Step: uint32(i) + 1}
	}
	return nil
}

// addToSummary adds one step's stream to the summary of that stream over all steps.
func addToSummary(summary *fleet.OutputText, s *runcmd.StreamDetail) {
	summary.Total += s.Total
	summary.Kept += s.Stored
	summary.End = cmp.Or(endOf(s), summary.End)
	summary.Truncated = summary.Kept < summary.Total
}

// sendStep sends a step's stdout and then its stderr, from the offsets in piece.Next. It continues
// after a read error, and returns the last one as readErr.
func (l *live) sendStep(ctx context.Context, r row, step *runcmd.StepDetail, piece *fleet.OutputPiece) (readErr, sendErr error) {
	sendStdout := func(b []byte) error {
		piece.Next.Stdout += uint64(len(b))
		return l.send(piece, b, nil)
	}
	stdoutErr, sendErr := l.sendStored(ctx, r, &step.Stdout, piece.Next.Stdout, sendStdout)
	if sendErr != nil {
		return nil, sendErr
	}

	sendStderr := func(b []byte) error {
		piece.Next.Stderr += uint64(len(b))
		return l.send(piece, nil, b)
	}
	stderrErr, sendErr := l.sendStored(ctx, r, &step.Stderr, piece.Next.Stderr, sendStderr)
	if sendErr != nil {
		return nil, sendErr
	}
	return cmp.Or(stderrErr, stdoutErr), nil
}

// sendStored passes the stored bytes of one stream to send, in pieces, starting at offset.
// readErr concerns only this host's output, whereas sendErr must end the client's stream.
func (l *live) sendStored(ctx context.Context, r row, s *runcmd.StreamDetail, offset uint64,
	send func([]byte) error) (readErr, sendErr error) {
	if offset >= s.Stored {
		return nil, nil
	}

	src, err := l.w.handlers.open(ctx, r.node(), s)
	if err != nil {
		return err, nil
	}
	defer src.Close() //nolint:errcheck // read only
	if _, err := io.CopyN(io.Discard, src, int64(offset)); err != nil {
		return fmt.Errorf("read output: %w", err), nil
	}

	b := make([]byte, pieceSize(r))
	for {
		n, err := io.ReadFull(src, b)
		if n > 0 {
			if err := send(b[:n]); err != nil {
				return nil, err
			}
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil, nil
		case err != nil:
			return fmt.Errorf("read output: %w", err), nil
		}
	}
}
