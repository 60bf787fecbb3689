//go:build unix

package devfleet

import (
	"strings"
	"testing"
)

// TestOpenFiles checks that too many nodes for the open file limit cause a warning rather than
// an error.
func TestOpenFiles(t *testing.T) {
	var said []string
	f := &Fleet{opts: Options{Nodes: 1 << 40, Progress: func(line string) { said = append(said, line) }}}
	if err := f.raiseFileLimit(); err != nil {
		t.Fatal(err)
	}
	if len(said) != 1 || !strings.Contains(said[0], "may need 70368744177664 open files") {
		t.Errorf("said %q", said)
	}
	limit, err := allowFiles(1)
	if err != nil || limit <= 1 {
		t.Errorf("a limit of %d, %v: it was lowered", limit, err)
	}
}
