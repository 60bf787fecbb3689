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

// credentialName matches the end of the name of a setting that holds a credential.
const credentialName = `(pass(word|wd|phrase)?|pwd|secret|token|key|credentials?|community)`

// credential matches a line that seems to contain a password, token or key.
var credential = lazyregexp.New(`(?i)` + strings.Join([]string{
	credentialName + `["']?[\s:=,>]`, // a setting, such as password=
	`bearer `,                        // a bearer token
	`://[^/\s]*:[^/\s]*@`,            // a URL with a password
	`\$\w+\$`,                        // a crypt hash, such as $6$
	`[a-z0-9+=]{24}`,                 // a long run of base64
}, "|"))

var privateKey = lazyregexp.New(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY.*?(-----END [A-Z ]*-----|$)`)

// printDiff prints on stderr how an entry differs from next, the whole new file. own is the part of
// next that comes from the step, which may be a single line. Only checks and unattended runs print diffs.
func (s *fileStep) printDiff(e *safefile.Entry, next []byte, own content) {
	if s.step.Verifying || !s.diff {
		return
	}

	// The host's own runs have no ticket, and commands that the voters start have a derived ID.
	unattended := len(s.step.Ticket) == 0 || fleet.IsDerivedID(string(s.step.Command))
	if !s.step.Check && !unattended {
		return
	}

	var old []byte
	if e.Kind() == unix.S_IFREG {
		var err error
		if old, err = e.Content(maxDiffFile + 1); err != nil {
			return // a diff is optional
		}
	}
	tooLarge := max(len(old), len(next)) > maxDiffFile
	binary := bytes.IndexByte(old, 0) >= 0 || bytes.IndexByte(next, 0) >= 0
	if tooLarge || binary {
		return
	}

	public := s.isPublic(e, old)
	lines := maskDiff(textdiff.Unified(string(old), string(next)), own, public)
	if n := len(lines) - maxDiffLines; n > 0 {
		lines = append(lines[:maxDiffLines], fmt.Sprintf(`\ %d more lines`, n))
	}
	if len(lines) > 0 {
		fmt.Fprintf(s.step.Stderr, "--- %s\n+++ %[1]s\n%s\n", e.Path, strings.Join(lines, "\n"))
	}
}

// isPublic reports whether every user can read an entry, and it has no known secret.
func (s *fileStep) isPublic(e *safefile.Entry, text []byte) bool {
	_, err := os.Stat(s.secretMarker(e.Path)) // it exists if fleet has ever written a secret there
	neverHadSecret := errors.Is(err, fs.ErrNotExist) && s.unusableRecord() == ""
	worldReadable := !e.Hidden && e.Stat.Mode&unix.S_IROTH != 0
	return neverHadSecret && worldReadable && !bytes.Contains(text, []byte("PRIVATE KEY"))
}

// maskedLines maps each line of c to how a diff shows it, without secrets or private keys. For
// example, "password = hunter2" maps to "password = (secret /db/password)".
func (c content) maskedLines() map[string]string {
	// c.masked has the same lines as c.bytes, with names in place of secrets. Keys are hidden line
	// by line, so that the two still match by index.
	text := privateKey.ReplaceAllStringFunc(c.masked, func(key string) string {
		return anyLine.ReplaceAllString(key, "(hidden)")
	})
	masked := strings.Split(text, "\n")

	shown := map[string]string{}
	for i, line := range strings.Split(string(c.bytes), "\n") {
		// If a line occurs twice, a masked form wins.
		key := strings.TrimSuffix(line, "\r")
		hasSecret := masked[i] != line
		if hasSecret || shown[key] == "" {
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
		sign, rest := line[:1], line[1:]      // the sign is "+", "-", " ", or "@" in a hunk header
		text, _, _ := strings.Cut(rest, "\n") // a note about a missing final newline can follow
		text = strings.TrimSuffix(text, "\r")

		shown, isOwn := ownLines[text]
		nothingToMask := shown == text // the step's line has no secret, or the line is empty
		harmlessOldLine := !isOwn && public && !credential.MatchString(text)
		if sign == "@" || nothingToMask || harmlessOldLine {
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
