package remoterun

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
)

// Lines split across chunks are printed whole, prefixed with the host name. An unterminated
// line uses bounded memory.
func TestLiveLines(t *testing.T) {
	var out bytes.Buffer
	l := newLiveOutput(&out, false, new(Alterations))
	piece := func(name, text string) {
		l.add(&fleet.OutputPiece{Name: name, Next: fleet.OutputPlace{InstanceId: fleet.NodeID(name)}, Stdout: []byte(text)})
	}
	for i := range 100 {
		piece("a", fmt.Sprintf("line %d o", i))
		piece("b", "\x1b[31m")
		piece("a", "f a\n")
		piece("b", fmt.Sprintf("%d\n", i))
	}
	piece("b", "half")
	l.end(&fleet.InvocationEvent{InstanceId: "b", Name: "b"})
	var want strings.Builder
	for i := range 100 {
		fmt.Fprintf(&want, "a: line %d of a\nb: \\x1b[31m%d\n", i, i)
	}
	want.WriteString("b: half\n")
	if out.String() != want.String() {
		t.Errorf("got %q", out.String())
	}
	for range 3 * maxLine / 1000 {
		piece("c", strings.Repeat("x", 1000))
	}
	for _, line := range l.partial {
		if line.Len() > maxLine {
			t.Errorf("%d bytes of a line are kept", line.Len())
		}
	}
}
