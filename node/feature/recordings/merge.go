package recordings

// This file reads the recording of a session, which consists of encrypted chunks, numbered from 0.
// Each chunk is stored on two voters, but not always the same two. For example, three voters may
// have the chunks {0, 1}, {0, 2} and {1, 2}. Each voter's file is in ascending order, so the files
// are merged as they are read, and duplicates are skipped.
//
// A file that lost its end, as in a power cut, looks like a shorter session. So the host reports how
// many chunks it sent. If there are fewer, an empty chunk with that number follows them, and the
// readers of every release report the gap before it.

import (
	"context"
	"errors"
	"io"
	"math"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessioncast"
)

// Read writes the encrypted recording, merged from all voters. Open decrypts it.
func (k *Store) Read(ctx context.Context, id fleet.CommandID, to io.Writer) error {
	m, err := k.merge(ctx, id, to)
	if fleet.KindOf(err) == fleet.NotFound {
		return k.explainMissing(ctx, id, m.unreachable, err)
	}
	if err != nil {
		return err
	}

	// A recording can be replayed while voters are unreachable. But if a transfer breaks, the output
	// would look like a shorter session. One failure is harmless, because two voters have each chunk.
	transferBroke := len(m.failures) > len(m.unreachable)
	if transferBroke && len(m.failures) > 1 {
		return fleet.Errorf(fleet.Unavailable, "cannot read the whole recording of session %s: %w", id, errors.Join(m.failures...))
	}
	return nil
}

// ReadComplete is like Read, but fails if unreachable voters may have more chunks. After an
// error, the caller must discard the output.
func (k *Store) ReadComplete(ctx context.Context, id fleet.CommandID, to io.Writer) error {
	m, err := k.merge(ctx, id, to)
	if err != nil && fleet.KindOf(err) != fleet.NotFound {
		return err
	}

	// Two voters have each chunk, so one can be unreachable, unless a chunk is known to be missing.
	tolerated := 1
	if m.gap {
		tolerated = 0
	}
	if len(m.failures) > tolerated {
		return fleet.Errorf(fleet.Unavailable, "cannot read the whole recording of session %s: %w", id, m.failures[0])
	}
	return err
}

// merged describes what a merged recording may lack.
type merged struct {
	failures    []error        // errors from voters whose chunks were not all read
	unreachable []fleet.NodeID // the other voters that sent nothing; their errors are in failures too
	gap         bool           // a chunk number was skipped
}

// merge writes the chunks of all voters in order, each once.
func (k *Store) merge(ctx context.Context, id fleet.CommandID, to io.Writer) (merged, error) {
	// Ask first: a session that ends during the merge has more chunks than the merge has seen.
	sent, err := k.chunksSent(ctx, id)
	if err != nil {
		return merged{}, err
	}

	parts, m, err := k.openParts(ctx, id)
	if err != nil {
		return m, err
	}
	defer func() {
		for _, p := range parts {
			_ = p.r.Close() // read-only
		}
	}()

	m.gap, err = writeInOrder(parts, sent, to)
	for _, p := range parts {
		if p.err != nil && p.err != io.EOF {
			m.failures = append(m.failures, p.err)
		}
	}
	return m, err
}

// chunksSent returns how many chunks the complete recording of a session has, or 0 if that is unknown.
func (k *Store) chunksSent(ctx context.Context, id fleet.CommandID) (uint32, error) {
	found, err := k.List(ctx, &fleet.ListSessionSummariesRequest{Prefix: string(id), MaxResults: 1})
	if err != nil || len(found.Sessions) == 0 {
		return 0, err
	}
	return found.Sessions[0].Chunks, nil
}

// openParts opens a recording on every voter that has it, and lists in m those that failed. If
// none can supply it, the error is that of this voter.
func (k *Store) openParts(ctx context.Context, id fleet.CommandID) (parts []*part, m merged, _ error) {
	local, localErr := k.open(id)
	if localErr == nil {
		parts = append(parts, newPart(local))
	} else if fleet.KindOf(localErr) != fleet.NotFound {
		m.failures = append(m.failures, localErr)
	}

	for _, voter := range k.host.OtherVoters() {
		r, err := rpc.MethodReadRecord.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), rpc.RecordHead{Command: id}, nil)
		if err == nil {
			parts = append(parts, newPart(r))
		} else if fleet.KindOf(err) != fleet.NotFound {
			m.failures = append(m.failures, err)
			m.unreachable = append(m.unreachable, voter)
		}
	}

	if len(parts) == 0 {
		return nil, m, localErr
	}
	return parts, m, nil
}

// writeInOrder writes each chunk of the parts once. gap reports whether it had to skip a number, or
// found fewer chunks than were sent.
func writeInOrder(parts []*part, sent uint32, to io.Writer) (gap bool, _ error) {
	var next uint32 // all lower chunk numbers have been written or skipped
	for {
		first := advanceTo(parts, next)
		if first == nil && next < sent {
			return true, wire.WriteFrame(to, sessioncast.Frame(sent, nil))
		}
		if first == nil {
			return gap, nil
		}

		if first.n > next {
			gap = true
		}
		if err := wire.WriteFrame(to, sessioncast.Frame(first.n, first.sealed)); err != nil {
			return gap, err
		}
		if first.n == math.MaxUint32 {
			return gap, nil // next would wrap around, and repeat this chunk forever
		}
		next = first.n + 1
	}
}

// advanceTo skips the chunks below the number next in all parts. It returns the part that then has
// the lowest chunk, or nil if all parts have ended.
func advanceTo(parts []*part, next uint32) (lowest *part) {
	for _, p := range parts {
		for p.err == nil && p.n < next {
			p.advance()
		}
		if p.err != nil {
			continue
		}
		if lowest == nil || p.n < lowest.n {
			lowest = p
		}
	}
	return lowest
}

// part reads one voter's chunks of a recording.
type part struct {
	r      io.ReadCloser
	n      uint32 // the number of the current chunk
	sealed []byte // its encrypted content
	err    error  // why there is no current chunk; io.EOF at the end
}

// newPart returns a part that is positioned at its first chunk.
func newPart(r io.ReadCloser) *part {
	p := &part{r: r}
	p.advance()
	return p
}

func (p *part) advance() { p.n, p.sealed, p.err = sessioncast.ReadFrame(p.r) }
