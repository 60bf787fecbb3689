package s3export

import (
	"bytes"
	"io"
)

const (
	mask = "***"

	minMasked     = 4 // bytes; a shorter secret could be guessed from the ordinary text that gets masked
	minMaskedLine = 8 // shortest line of a multi-line secret that is masked
)

// masker replaces secrets in a stream. Close writes the rest.
type masker struct {
	to      io.Writer
	secrets map[[minMasked]byte][][]byte // by their first bytes
	longest int

	pending []byte
	covered int // the first bytes of pending belong to a secret that is already masked
}

func newMasker(to io.Writer, secrets [][]byte) *masker {
	m := &masker{to: to, secrets: map[[minMasked]byte][][]byte{}}
	for _, s := range secrets {
		s = bytes.TrimSpace(s)
		m.add(s, minMasked)
		if bytes.ContainsRune(s, '\n') { // also mask each line, since scripts may reformat a multi-line key or print part of it
			for line := range bytes.Lines(s) {
				m.add(bytes.TrimSpace(line), minMaskedLine)
			}
		}
	}
	return m
}

func (m *masker) add(secret []byte, shortest int) {
	if len(secret) >= shortest {
		start := [minMasked]byte(secret)
		m.secrets[start] = append(m.secrets[start], secret)
		m.longest = max(m.longest, len(secret))
	}
}

func (m *masker) Write(p []byte) (int, error) {
	if m.longest == 0 {
		return m.to.Write(p)
	}

	// Hold back the end, which may be the start of a secret that the next write completes.
	m.pending = append(m.pending, p...)
	return len(p), m.flush(max(0, len(m.pending)-m.longest))
}

func (m *masker) Close() error { return m.flush(len(m.pending)) }

// flush writes the first n pending bytes. Secrets that overlap become one mask.
func (m *masker) flush(n int) error {
	out := make([]byte, 0, n)
	for i := range n {
		if rest := m.pending[i:]; len(rest) >= minMasked {
			for _, s := range m.secrets[[minMasked]byte(rest)] {
				if !bytes.HasPrefix(rest, s) {
					continue
				}
				if i >= m.covered {
					out = append(out, mask...)
				}
				m.covered = max(m.covered, i+len(s))
			}
		}
		if i >= m.covered {
			out = append(out, m.pending[i])
		}
	}

	remaining := copy(m.pending, m.pending[n:])
	m.pending = m.pending[:remaining]
	m.covered = max(0, m.covered-n)
	_, err := m.to.Write(out)
	return err
}
