// Package bounded reads input up to a limit. Unlike io.LimitReader, it fails when there is
// more, so that the beginning of an input is never mistaken for all of it.
package bounded

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"fleet/node/fleet"
)

// Error reports input that exceeds its limit. Its kind is fleet.TooLarge.
type Error struct {
	Name  string // file name, if any
	Size  int64  // 0 if the end of a stream was not reached
	Limit int64
}

// Error names the input and its limit.
func (e *Error) Error() string {
	name := cmp.Or(e.Name, "the input")
	if e.Size == 0 {
		return fmt.Sprintf("%s exceeds the limit of %s", name, limitText(e.Limit))
	}
	return fmt.Sprintf("%s has %d bytes, which exceeds the limit of %s", name, e.Size, limitText(e.Limit))
}

// Unwrap gives the error its kind.
func (e *Error) Unwrap() error { return fleet.Errorf(fleet.TooLarge, "%s", e.Error()) }

func limitText(n int64) string {
	switch {
	case n > 0 && n%(1<<20) == 0:
		return fmt.Sprintf("%d MiB (%d bytes)", n>>20, n)
	case n > 0 && n%(1<<10) == 0:
		return fmt.Sprintf("%d KiB (%d bytes)", n>>10, n)
	}
	return fmt.Sprintf("%d bytes", n)
}

// Reader returns a reader that fails with *Error if r has more than limit bytes.
func Reader(r io.Reader, limit int64) io.Reader {
	return &reader{io.LimitedReader{R: r, N: limit + 1}, limit}
}

type reader struct {
	rest  io.LimitedReader
	limit int64
}

func (r *reader) Read(b []byte) (int, error) {
	n, err := r.rest.Read(b)
	if r.rest.N == 0 {
		// The byte after the limit was read only to detect the excess.
		return max(n-1, 0), &Error{Limit: r.limit}
	}
	return n, err
}

// Read returns all of r, or an error. It stops at the limit, so r may be untrusted.
func Read(r io.Reader, limit int64) ([]byte, error) {
	b, err := io.ReadAll(Reader(r, limit))
	if err != nil {
		return nil, err
	}
	return b, nil
}

// ReadInput is Read for a local file or pipe. Its error has the input's name and size.
func ReadInput(name string, r io.Reader, limit int64) ([]byte, error) {
	b, err := Read(r, limit)
	if e, ok := errors.AsType[*Error](err); ok {
		e.Name = name
		e.Size = measure(r, limit+1)
	}
	return b, err
}

// ReadFile is ReadInput for a path.
func ReadFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadInput(path, f, limit)
}

// A pipe may never end, so measuring it is bounded too.
const (
	measureBytes = 256 << 20
	measureTime  = time.Second
)

// measure returns the total size of a partly read input, or 0 if it is unknown.
func measure(r io.Reader, read int64) int64 {
	if f, ok := r.(fs.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() >= read {
			return info.Size()
		}
	}

	size := make(chan int64, 1)
	go func() {
		defer close(size)
		if n, err := io.Copy(io.Discard, Reader(r, measureBytes)); err == nil {
			size <- read + n
		}
	}()
	select {
	case n := <-size:
		return n
	case <-time.After(measureTime):
		return 0
	}
}

// Excerpt returns at most the first n bytes of r. Use it only where the rest does not matter,
// as in a preview or the body of an error response.
func Excerpt(r io.Reader, n int64) ([]byte, error) { return io.ReadAll(io.LimitReader(r, n)) }
