package personalaccounts

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/accountname"
)

// The agent of the next release must read this state, or an upgrade kills people's jobs.
func TestSavedStateFormat(t *testing.T) {
	golden, err := os.ReadFile("testdata/state-v1.json")
	testcheck.NoError(t, err)

	state, err := parseState(golden)
	testcheck.NoError(t, err)
	encoded, err := json.Marshal(&state)
	testcheck.NoError(t, err)

	if !bytes.Equal(encoded, bytes.TrimSpace(golden)) {
		t.Errorf("saved again, the state is\n%s\nwant\n%s", encoded, golden)
	}
}

func TestDamagedStateIsRejected(t *testing.T) {
	for _, content := range []string{
		"",
		`{"Version":2}`,
		`{"Version":1,"Holds":[null]}`,
		`{"Version":1,"Holds":[{"Grant":{"Account":{"Name":"root","UID":0}}}]}`,
	} {
		if state, err := parseState([]byte(content)); err == nil {
			t.Errorf("%q was read as %+v, want an error", content, state)
		}
	}
}

// Whatever the file holds, no hold may name an account of the system.
func FuzzParseState(f *testing.F) {
	golden, err := os.ReadFile("testdata/state-v1.json")
	testcheck.NoError(f, err)
	f.Add(golden)
	f.Fuzz(func(t *testing.T, content []byte) {
		state, _ := parseState(content)
		for _, h := range state.Holds {
			testcheck.NoError(t, accountname.Check(h.Grant.Account))
		}
	})
}

func FuzzMarkedAccount(f *testing.F) {
	f.Add("kim:x:2010000001:2010000001:" + markedComment("f1", kim) + ":/home/kim:/bin/sh")
	f.Add("kim:x:2010000001:2010000001:" + markedComment("f2", kim) + ":/home/kim:/bin/sh")
	f.Add("kim:x:0:0:" + markedComment("f1", kim) + ":/root:/bin/sh")
	f.Fuzz(func(t *testing.T, line string) {
		a, ours := markedAccount("f1", parseRecord(line))
		valid := accountname.Check(a) == nil && strings.Contains(line, "fleet-f1-"+a.Owner)
		if ours && !valid {
			t.Errorf("claimed %q", line)
		}
	})
}
