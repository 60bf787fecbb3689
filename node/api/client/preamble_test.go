package client

import (
	"bytes"
	"reflect"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

const goldenWelcome = "\x89\xa2ok\xc3\xa1t\x01\xa1k\x02\xa1m\xa1m\xa1h\xa1h\xa1q\x91\xad10.0.0.1:7790\xa2af\x03\xa2te\x04\xa2tv\x05"

// Clients and voters of different releases exchange this frame before HTTP begins.
func TestGoldenWelcome(t *testing.T) {
	want := Welcome{OK: true, Time: 1, Kind: fleet.Kind(2), Message: "m", Hint: "h", Quorum: []string{"10.0.0.1:7790"}, AskFrom: 3, TrustEpoch: 4, TrustVersion: 5}
	if got := wire.MustMarshal(want); string(got) != goldenWelcome {
		t.Errorf("got %q\nwant %q", got, goldenWelcome)
	}
	var got Welcome
	if err := wire.Unmarshal([]byte(goldenWelcome), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func FuzzWelcome(f *testing.F) {
	f.Add([]byte(goldenWelcome))
	f.Fuzz(func(t *testing.T, b []byte) {
		var w, again Welcome
		if wire.Unmarshal(b, &w) != nil {
			return
		}
		encoded := wire.MustMarshal(w)
		if err := wire.Unmarshal(encoded, &again); err != nil || !bytes.Equal(wire.MustMarshal(again), encoded) {
			t.Errorf("%+v is read back as %+v, %v", w, again, err)
		}
	})
}
