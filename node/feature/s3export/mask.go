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

// masker replaces secrets in a stream. A secret can span two writes, so the masker holds back as
// many bytes as the longest secret has, until Close.
type masker struct {
	to      io.Writer
	secrets map[[minMasked]byte][][]byte // by their first bytes
	longest int

	pending []byte // received, but not yet written
	covered int    // how many bytes at the start of pending are hidden by a mask that was already emitted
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

// flush writes the first n pending bytes. Secrets that overlap become one mask: with the secrets
// "abcd" and "cdef", "xabcdefy" becomes "x***y".
func (m *masker) flush(n int) error {
	out := make([]byte, 0, n)
	for i := range n {
		secretLength := m.longestSecretAt(m.pending[i:])
		switch {
		case i < m.covered:
			// The previous mask hides this byte. A secret that starts here only extends it.
		case secretLength > 0:
			out = append(out, mask...)
		default:
			out = append(out, m.pending[i])
		}
		if secretLength > 0 {
			m.covered = max(m.covered, i+secretLength)
		}
	}

	// The last secret may extend into the bytes that remain.
	remaining := copy(m.pending, m.pending[n:])
	m.pending = m.pending[:remaining]
	m.covered = max(0, m.covered-n)
	_, err := m.to.Write(out)
	return err
}

// longestSecretAt returns the length of the longest secret that text starts with, or 0.
func (m *masker) longestSecretAt(text []byte) (length int) {
	if len(text) < minMasked {
		return 0
	}
	for _, secret := range m.secrets[[minMasked]byte(text)] {
		if bytes.HasPrefix(text, secret) {
			length = max(length, len(secret))
		}
	}
	return length
}
