//go:build unix

package files

// Diffs of files. Output is stored on the voters, so diffmask_unix.go removes the secrets from them.

import (
	"bytes"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/safefile"
	"fleet/node/fleet"
	"fleet/node/lib/textdiff"
)

const (
	maxDiffFile  = 1 << 20 // bytes
	maxDiffLines = 200
)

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

	// Fleet makes a file with secrets private. Any other private file may have secrets that it does not know.
	worldReadable := !e.Hidden && e.Stat.Mode&unix.S_IROTH != 0
	managedWithSecrets := own.secret && bytes.Equal(own.bytes, next)
	confidential := (!worldReadable && !managedWithSecrets) || s.unusableRecord() != ""

	mask := newDiffMask(string(old), own, readMarker(s.secretMarker(e.Path)), s.tx.secrets, confidential)
	lines := mask.apply(textdiff.Unified(string(old), string(next)))
	if n := len(lines) - maxDiffLines; n > 0 {
		lines = append(lines[:maxDiffLines], fmt.Sprintf(`\ %d more lines`, n))
	}
	if len(lines) > 0 {
		fmt.Fprintf(s.step.Stderr, "--- %s\n+++ %[1]s\n%s\n", e.Path, strings.Join(lines, "\n"))
	}
}
