package entry

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// recordOf has text in every field, and n hosts and keys.
func recordOf(text string, n int) *fleet.AuditRecord {
	r := &fleet.AuditRecord{Seq: math.MaxUint64, Time: text, Voter: fleet.NodeID(text), Observed: text, Index: math.MaxUint64, Prev: text, Activity: fleet.Activity{
		Kind: fleet.AuditKind(text), Action: text, Outcome: text, Operator: fleet.OperatorName(text), Parent: fleet.OperatorName(text),
		Address: text, Target: text, Count: math.MinInt32, Detail: map[string]string{}, Parameters: map[string]string{},
	}}
	for i := range n {
		key := fmt.Sprintf("%03d%s", i, text)
		r.Hosts, r.Detail[key], r.Parameters[key] = append(r.Hosts, fleet.AuditHost{ID: fleet.NodeID(text), Name: text}), text, text
	}
	return r
}

func FuzzEncodeLine(f *testing.F) {
	for _, text := range []string{"", "web1", "a\"b\\\n\r\x00\x1b", "\u2028\u202e\u0085é", "\xff\xc3", strings.Repeat("x", 5000), strings.Repeat("\x01", 5000)} {
		f.Add(text, uint8(1))
		f.Add(text, uint8(200))
	}
	f.Fuzz(func(t *testing.T, text string, n uint8) {
		line := EncodeLine(recordOf(text, int(n)))
		unsafe := func(r rune) bool { return unicode.IsControl(r) || r == '\u2028' || r == '\u202e' }
		if len(line) > MaxLine || !utf8.Valid(line) || bytes.ContainsFunc(line, unsafe) {
			t.Fatalf("a line of %d bytes: %.200q", len(line), line)
		}
		var back fleet.AuditRecord
		testcheck.NoError(t, json.Unmarshal(line, &back))
		valid := string([]rune(text))
		if kept, cut := strings.CutSuffix(back.Target, Truncated); back.Target != valid && (!cut || !strings.HasPrefix(valid, kept) || len(text) < MaxLineText/6) {
			t.Errorf("the target %q became %q", text, back.Target)
		}
		if again := EncodeLine(&back); !bytes.Contains(line, []byte(Truncated)) && !bytes.Equal(again, line) {
			t.Errorf("decoded and encoded, %s became %s", line, again)
		}
		if text != "" && n > maxLineKeys && back.Parameters[Truncated] == "" {
			t.Errorf("%d parameters became %d without a mark", n, len(back.Parameters))
		}
	})
}
