package mask

import (
	"io"
	"sync"
)

// seam is how many bytes of a write are first joined to what was held back.
const seam = 32

// A Writer replaces the secrets in a stream. A secret can span several writes, so the Writer holds back
// the end of the stream for as long as that is the beginning of one. Secrets that overlap get one
// replacement: with "abcdef" and "cdefgh", "xabcdefghy" becomes "x***y". It is safe for concurrent use.
type Writer struct {
	secrets *Set
	to      io.Writer

	mu      sync.Mutex // guards the rest
	held    []byte     // received, but not yet written
	covered int        // how many bytes at the start of held belong to a replacement that was written
	out     []byte     // reused between writes
	masked  bool
}

// NewWriter returns a Writer that writes to to. Call Flush at the end of the stream.
func (s *Set) NewWriter(to io.Writer) *Writer { return &Writer{secrets: s, to: to} }

// Write passes on p with its secrets replaced, except for an end that may begin a secret.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	const more = true
	if len(w.held) == 0 {
		return len(p), w.emit(p, more)
	}

	// The first bytes of p normally decide about what was held back, so the rest needs no copy.
	head := min(len(p), seam)
	if err := w.emit(append(w.held, p[:head]...), more); err != nil || head == len(p) {
		return len(p), err
	}
	if len(w.held) > head {
		return len(p), w.emit(append(w.held, p[head:]...), more)
	}
	return len(p), w.emit(p[head-len(w.held):], more)
}

// Flush writes what was held back.
func (w *Writer) Flush() error {
	w.mu.Lock()
	defer w.mu.Unlock()

	const more = false
	return w.emit(w.held, more)
}

// Masked reports whether a secret has been replaced.
func (w *Writer) Masked() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.masked
}

// emit writes the part of text that later bytes cannot change, and holds back the rest.
func (w *Writer) emit(text []byte, more bool) (err error) {
	if len(text) == 0 {
		return nil
	}

	out := w.out[:0]
	done := w.covered // text[:done] is in out, or has been replaced
	undecided := len(text)
	if m := w.secrets.currentMatcher(); m != nil {
		undecided = m.scan(text, more, func(start, end int) {
			if start >= done {
				out = append(out, text[done:start]...)
				out = append(out, Replacement...)
				w.masked = true
			}
			done = max(done, end)
		})
	}

	ready := text[done:max(done, undecided)]
	if len(out) > 0 { // most text has no secret, and needs no copy
		w.out = append(out, ready...)
		ready = w.out
	}
	if len(ready) > 0 {
		_, err = w.to.Write(ready)
	}

	w.covered = max(0, done-undecided)
	w.held = append(w.held[:0], text[undecided:]...)
	return err
}
