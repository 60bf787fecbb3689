//go:build unix

package files

// Diffs of files. Output is stored on the voters, so a diff shows a line only if it comes from
// the document, or if every user of the host can read it.

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/safefile"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textdiff"
)

const (
	maxDiffFile  = 1 << 20 // bytes
	maxDiffLines = 200
)

// credential matches a line that seems to contain a password, token or key: a setting with such a
// name, a bearer token, a URL with a password, a crypt hash such as $6$, or a long run of base64.
var credential = lazyregexp.New(`(?i)(pass(word|wd|phrase)?|pwd|secret|token|key|credentials?|community)["']?[\s:=,>]|bearer |://[^/\s]*:[^/\s]*@|\$\w+\$|[a-z0-9+=]{24}`)

var privateKey = lazyregexp.New(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY.*?(-----END [A-Z ]*-----|$)`)

// printDiff prints on stderr how an entry differs from next, which contains the step's own
// content. It does so for checks and unattended runs.
func (s *fileStep) printDiff(e *safefile.Entry, next []byte, own content) {
	if s.step.Verifying || !s.diff {
		return
	}
	unattended := len(s.step.Ticket) == 0 || fleet.IsDerivedID(string(s.step.Command))
	if !s.step.Check && !unattended {
		return
	}

	var old []byte
	var err error
	if e.Kind() == unix.S_IFREG {
		old, err = e.Content(maxDiffFile + 1)
	}
	tooLarge := max(len(old), len(next)) > maxDiffFile
	binary := bytes.IndexByte(old, 0) >= 0 || bytes.IndexByte(next, 0) >= 0
	if err != nil || tooLarge || binary {
		return
	}

	_, err = os.Stat(s.secretMarker(e.Path))
	unmarked := errors.Is(err, fs.ErrNotExist)
	worldReadable := !e.Hidden && e.Stat.Mode&0o004 != 0
	public := unmarked && worldReadable && !bytes.Contains(old, []byte("PRIVATE KEY"))

	lines := maskDiff(textdiff.Unified(string(old), string(next)), own, public)
	if n := len(lines) - maxDiffLines; n > 0 {
		lines = append(lines[:maxDiffLines], fmt.Sprintf(`\ %d more lines`, n))
	}
	if len(lines) > 0 {
		fmt.Fprintf(s.step.Stderr, "--- %s\n+++ %[1]s\n%s\n", e.Path, strings.Join(lines, "\n"))
	}
}

// maskedLines maps each line of c to how a diff shows it, without secrets or private keys.
func (c content) maskedLines() map[string]string {
	text := privateKey.ReplaceAllStringFunc(c.masked, func(key string) string {
		return anyLine.ReplaceAllString(key, "(hidden)")
	})
	masked := strings.Split(text, "\n")

	shown := map[string]string{}
	for i, line := range strings.Split(string(c.bytes), "\n") {
		// If a line occurs twice, a masked form wins.
		if key := strings.TrimSuffix(line, "\r"); shown[key] == "" || masked[i] != line {
			shown[key] = strings.TrimSuffix(masked[i], "\r")
		}
	}
	return shown
}

// maskDiff hides secrets, and lines of the old file unless it is public. It merges the runs of
// equal lines that result.
func maskDiff(diff []string, own content, public bool) (lines []string) {
	ownLines := own.maskedLines()
	for _, line := range diff {
		sign, rest := line[:1], line[1:] // the sign is "+", "-", " ", or "@" in a hunk header
		text, _, _ := strings.Cut(rest, "\n")
		text = strings.TrimSuffix(text, "\r")

		shown, isOwn := ownLines[text]
		harmless := !isOwn && public && !credential.MatchString(text)
		if sign == "@" || shown == text || harmless {
			lines = append(lines, line)
			continue
		}

		// A diff starts with a hunk header, so there is always a previous line.
		masked := sign + cmp.Or(shown, "(hidden)")
		if masked != lines[len(lines)-1] {
			lines = append(lines, masked)
		}
	}
	return lines
}
