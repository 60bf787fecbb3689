package process

import (
	"context"
	"io"
	"slices"
)

// Capture limits how many bytes Output keeps of each stream.
type Capture struct {
	Stdout, Stderr int
	StderrTail     bool // see Buffer.Tail
}

// Output is Run that also returns the child's output. Spec.Stdout and Spec.Stderr, if set,
// receive all of it. Exceeding a limit is not an error and does not stop the child.
func Output(ctx context.Context, spec Spec, c Capture) (stdout, stderr *Buffer, exit Exit, err error) {
	stdout = &Buffer{Limit: c.Stdout}
	stderr = &Buffer{Limit: c.Stderr, Tail: c.StderrTail}
	spec.Stdout = stdout.tee(spec.Stdout)
	spec.Stderr = stderr.tee(spec.Stderr)
	exit, err = Run(ctx, spec)
	return stdout, stderr, exit, err
}

// Buffer keeps the first Limit bytes that are written to it. Writes never fail.
type Buffer struct {
	Limit int
	Tail  bool // keep the last bytes instead

	Bytes     []byte
	Truncated bool
}

// Write adds p to the buffer, and drops what exceeds Limit.
func (b *Buffer) Write(p []byte) (int, error) {
	over := max(0, len(b.Bytes)+len(p)-b.Limit)
	if over > 0 {
		b.Truncated = true
	}
	if b.Tail {
		// Reuse the array: with long output, collecting a new one for each write costs more than the copy.
		dropped := min(over, len(b.Bytes))
		b.Bytes = append(slices.Delete(b.Bytes, 0, dropped), p[over-dropped:]...)
	} else {
		b.Bytes = append(b.Bytes, p[:len(p)-over]...)
	}
	return len(p), nil
}

// String returns the bytes that were kept.
func (b *Buffer) String() string { return string(b.Bytes) }

func (b *Buffer) tee(w io.Writer) io.Writer {
	if w == nil {
		return b
	}
	return io.MultiWriter(b, w)
}
