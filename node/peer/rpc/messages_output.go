package rpc

// These messages follow the output of a running command. The caller repeats a long poll, each time
// from the position that the previous response returned.

import (
	"errors"
	"time"

	"fleet/node/fleet"
)

const (
	// MaxPiece is the most output, in bytes, that one ReadOutput call returns.
	MaxPiece = 64 << 10
	// ReadWait is how long a ReadOutput call waits for new output.
	ReadWait = 10 * time.Second

	maxStep         = 1 << 10 // upper bound for a step index
	maxOutputOffset = 1 << 62 // keeps an offset well within an int64
)

// ReadOutputRequest asks a host for a running command's output after a position. The host
// waits up to ReadWait for new output.
type ReadOutputRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
	From    OutputPlace     `msgpack:"f"`
	Limit   uint32          `msgpack:"m"`           // bytes; at most MaxPiece
	Newest  bool            `msgpack:"n,omitempty"` // return the tail of the new output instead of its start
}

// OutputPlace is a position in a command's output: a step, and a byte offset in each of its streams.
type OutputPlace struct {
	Step   uint32 `msgpack:"p,omitempty"`
	Stdout uint64 `msgpack:"o,omitempty"`
	Stderr uint64 `msgpack:"e,omitempty"`
}

func (p OutputPlace) validate() error {
	if p.Step > maxStep || max(p.Stdout, p.Stderr) > maxOutputOffset {
		return fleet.Errorf(fleet.Invalid, "invalid output position: step %d, stdout offset %d, stderr offset %d", p.Step, p.Stdout, p.Stderr)
	}
	return nil
}

// Validate checks the limit, the command ID and the position.
func (r *ReadOutputRequest) Validate() error {
	if r.Limit == 0 || r.Limit > MaxPiece {
		return fleet.Errorf(fleet.Invalid, "%d bytes of output requested, expected 1 to %d", r.Limit, MaxPiece)
	}
	return errors.Join(checkCommand(r.Command), r.From.validate())
}

// ReadOutputResponse is the output after the requested position.
type ReadOutputResponse struct {
	Next    OutputPlace `msgpack:"f"` // position for the next request
	Stdout  []byte      `msgpack:"o,omitempty"`
	Stderr  []byte      `msgpack:"e,omitempty"`
	Started int64       `msgpack:"t,omitempty"` // when the command began, by the host's clock
	Over    bool        `msgpack:"x,omitempty"` // the command has finished writing; any remaining output is in its result
}

// Validate checks the sizes.
func (r *ReadOutputResponse) Validate() error {
	outputBytes := len(r.Stdout) + len(r.Stderr)
	return errors.Join(
		r.Next.validate(),
		checkSizes(size{"output", outputBytes, MaxPiece}),
	)
}
