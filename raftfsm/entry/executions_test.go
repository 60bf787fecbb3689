package entry

import (
	"bytes"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

// sampleRecord has every field set.
func sampleRecord() Derived {
	counts, hosts := fleet.HostCounts{Succeeded: 1, Failed: 2, Offline: 3, NotStarted: 4}, []fleet.NodeID{"mi-00000000000000001"}
	return Derived{Fleet: "fleet", Epoch: 1, TrustVersion: 2, Stamp: testStamp, Index: 70000, Offline: []uint32{0, 300}, Execution: fleet.Execution{
		ID: testID, Sequence: 3, Type: fleet.WindowType, Name: "nightly", Version: 4, Source: 5, Owner: "ada", StartedBy: "bob",
		Due: 6, StartBy: 7, Started: 8, Ended: 9, Status: fleet.ExecutionFailed, Reason: "why", Halted: true,
		Hosts: fleet.HostOutcomes{Counts: counts, Failed: hosts, Offline: hosts, NotStarted: hosts},
		Steps: []fleet.ExecutionStep{{
			Task: "patch", Canaries: true, Status: fleet.ExecutionFailed, Reason: "why", Counts: counts,
			Command: testCommand, Digest: fleet.Sum(nil), Started: 10, NotAfter: 11, Installs: true, Cancelled: true,
		}},
	}}
}

func TestParseDerivedRejects(t *testing.T) {
	with := func(change func(*Derived)) []byte {
		d := sampleRecord()
		d.Format = recordFormat
		change(&d)
		return wire.MustMarshal(&d)
	}
	good := sampleRecord().Encode()
	for name, b := range map[string][]byte{
		"empty":          nil,
		"truncated":      good[:len(good)-1],
		"trailing bytes": append(bytes.Clone(good), 0xc0),
		"unknown field":  wire.MustMarshal(map[string]int{"v": recordFormat, "new": 1}),
		"newer format":   with(func(d *Derived) { d.Format++ }),
		"no ID":          with(func(d *Derived) { d.Execution.ID = "" }),
		"no sequence":    with(func(d *Derived) { d.Execution.Sequence = 0 }),
		"no stamp":       with(func(d *Derived) { d.Stamp = 0 }),
		"too large":      with(func(d *Derived) { d.Execution.Reason = strings.Repeat("x", MaxRecord) }),
	} {
		if _, err := ParseDerived(b); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func FuzzParseDerived(f *testing.F) {
	_, err := ParseDerived(sampleRecord().Encode())
	testcheck.NoError(f, err)
	f.Add(sampleRecord().Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		d, err := ParseDerived(b)
		if err != nil || len(d.Encode()) > MaxRecord {
			return
		}
		if again, err := ParseDerived(d.Encode()); err != nil || !bytes.Equal(again.Encode(), d.Encode()) {
			t.Errorf("%+v does not survive encoding: %v", d, err)
		}
	})
}

// FuzzParseSignal checks that an accepted signal has exactly one subject: a name, a content or an execution.
func FuzzParseSignal(f *testing.F) {
	for request, valid := range map[string]bool{
		`{"Action":"Start","Type":"Window","Name":"nightly","IgnoreFreeze":true}`:                true,
		`{"Action":"Start","Type":"Rollout","Content":"{}"}`:                                     true,
		`{"Action":"Stop","ExecutionId":"` + testID + `"}`:                                       true,
		`{"Action":"Start","Type":"Rollout","Content":"{}","Name":"nightly"}`:                    false,
		`{"Action":"Start","Type":"Window","Name":"nightly","Content":"{}"}`:                     false,
		`{"Action":"Start","Type":"Window","Name":"a/b"}`:                                        false,
		`{"Action":"Start","Type":"Rollout","Content":"{}","PackedInstanceIds":"DwEjRWeJq83v"}`:  true,
		`{"Action":"Start","Type":"Rollout","Content":"{}","PackedInstanceIds":"DwEj"}`:          false,
		`{"Action":"Start","Type":"Rollout","Content":"{}","PackedInstanceIds":"*"}`:             false,
		`{"Action":"Start","Type":"Window","Name":"nightly","PackedInstanceIds":"DwEjRWeJq83v"}`: false,
		`{"Action":"Start","Type":"Rollout"}`:                                                    false,
		`{"Action":"Stop","ExecutionId":"6f1d2c3b"}`:                                             false,
	} {
		if _, err := ParseSignal([]byte(request)); (err == nil) != valid {
			f.Errorf("%s: got %v, want accepted: %v", request, err, valid)
		}
		f.Add([]byte(request))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		req, err := ParseSignal(b)
		if err == nil && min(len(req.Name), 1)+min(len(req.Content), 1)+min(len(req.ExecutionId), 1) != 1 {
			t.Errorf("%+v does not have exactly one subject", req)
		}
	})
}
