package entry

import (
	"bytes"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// sealedCommand is a command of two targets, and its rows.
func sealedCommand() (*fleet.Command, []fleet.Invocation) {
	return &fleet.Command{ID: testCommand, Attempt: 1, Targets: make([]fleet.NodeID, 2)}, []fleet.Invocation{
		{Index: 0, State: fleet.Success, Started: testStamp, Ended: testStamp + 1, Detail: fleet.Sum(nil), DetailSize: 9,
			Signature: bytes.Repeat([]byte{7}, 64), Decided: 70000, Released: testStamp},
		{Index: 1, State: fleet.DeliveryTimedOut, Code: -1, Reason: "not reached", Decided: 70001},
	}
}

// TestHistoryGolden pins the history encoding. Its digest is in the state, so all releases
// must produce the same bytes.
func TestHistoryGolden(t *testing.T) {
	c, rows := sealedCommand()
	b := EncodeHistory(c, rows)
	path := filepath.Join("testdata", "history.hex")
	if *testcheck.Update {
		testcheck.NoError(t, os.WriteFile(path, []byte(hex.EncodeToString(b)+"\n"), 0o644))
	}
	text, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	if got := hex.EncodeToString(b); got != strings.TrimSpace(string(text)) {
		t.Errorf("history is %s, want %s", got, text)
	}
	back, err := ParseHistory(b, c)
	if err != nil || !bytes.Equal(EncodeHistory(c, back), b) {
		t.Errorf("parsed as %+v, %v; want %+v", back, err, rows)
	}
}

// A history must have exactly the final rows of its command's attempt, in order and within the size limits.
func TestParseHistoryRefuses(t *testing.T) {
	c, rows := sealedCommand()
	b := EncodeHistory(c, rows)
	with := func(change func(rows []fleet.Invocation)) []byte {
		c, rows := sealedCommand()
		change(rows)
		return EncodeHistory(c, rows)
	}
	other := *c
	other.Attempt = 2

	for name, bad := range map[string]struct {
		b    []byte
		kind fleet.Kind
	}{
		"nothing":            {nil, fleet.Corrupt},
		"another version":    {append([]byte{2}, b[1:]...), fleet.Corrupt},
		"cut":                {b[:len(b)-1], fleet.Corrupt},
		"longer":             {append(bytes.Clone(b), 0), fleet.Corrupt},
		"over the limit":     {make([]byte, MaxHistory+1), fleet.TooLarge},
		"of another attempt": {EncodeHistory(&other, rows), fleet.Corrupt},
		"a row is missing":   {EncodeHistory(c, rows[:1]), fleet.Corrupt},
		"rows in no order":   {with(func(r []fleet.Invocation) { r[0], r[1] = r[1], r[0] }), fleet.Corrupt},
		"an open row":        {with(func(r []fleet.Invocation) { r[0].State = fleet.InProgress }), fleet.Corrupt},
		"no state":           {with(func(r []fleet.Invocation) { r[0].State = 99 }), fleet.Corrupt},
		"a long reason":      {with(func(r []fleet.Invocation) { r[1].Reason = strings.Repeat("x", MaxReason+1) }), fleet.Corrupt},
	} {
		if rows, err := ParseHistory(bad.b, c); fleet.KindOf(err) != bad.kind {
			t.Errorf("%s: %+v, %v; want an error of kind %s", name, rows, err, bad.kind)
		}
	}
}

func FuzzParseHistory(f *testing.F) {
	c, rows := sealedCommand()
	b := EncodeHistory(c, rows)
	f.Add(b)
	f.Add(b[:len(b)/2])
	f.Fuzz(func(t *testing.T, b []byte) {
		rows, err := ParseHistory(b, c)
		if err != nil {
			return
		}
		if back, err := ParseHistory(EncodeHistory(c, rows), c); err != nil || len(back) != len(rows) {
			t.Errorf("%x is read, and not when it is written again: %v", b, err)
		}
	})
}
