package statemanager

import (
	"reflect"
	"strings"
	"testing"

	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

var testKey = identity.KeyFromSeed([32]byte{1})

func (*world) Key() identity.PrivateKey { return testKey }

func sampleReceipt() receipt {
	return receipt{receiptFormat, "a", "revision", sampleRecord().last().AssociationRun}
}

func TestReceipt(t *testing.T) {
	b := sampleReceipt().sign(testKey)
	testcheck.Golden(t, "receipt.v1", testcheck.HexLines(b))
	if r, err := parseReceipt(b, testKey.Public()); err != nil || !reflect.DeepEqual(r, sampleReceipt()) {
		t.Errorf("got %+v, %v", r, err)
	}
	for name, bad := range map[string][]byte{
		"truncated":   b[:len(b)-1],
		"another key": sampleReceipt().sign(identity.KeyFromSeed([32]byte{2})),
		"newer":       receipt{Format: receiptFormat + 1}.sign(testKey),
		"oversized":   receipt{Format: receiptFormat, Name: strings.Repeat("a", maxReceipt)}.sign(testKey),
	} {
		if _, err := parseReceipt(bad, testKey.Public()); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func FuzzReceipt(f *testing.F) {
	f.Add(sampleReceipt().sign(testKey))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := parseReceipt(b, testKey.Public()); err == nil && !reflect.DeepEqual(r, sampleReceipt()) {
			t.Errorf("accepted %+v", r)
		}
	})
}
