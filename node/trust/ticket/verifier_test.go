package ticket

import "testing"

func TestVerifier(t *testing.T) {
	b := ForCommand(testCommand(), testFleet, 3).Bytes()
	good := &Signed{Ticket: b, Signatures: []Signature{Sign(testKey(10), b)}}
	forged := &Signed{Ticket: b, Signatures: []Signature{Sign(testKey(40), b)}}
	v, trust := new(Verifier), testTrust(1)
	for i, s := range []*Signed{good, good, forged, forged, good} {
		if _, err := v.Verify(s, trust); (err == nil) != (s == good) {
			t.Errorf("ticket %d: %v", i, err)
		}
	}
	if _, err := v.Verify(good, testTrust(3)); err == nil {
		t.Error("one signature was accepted under a trust.json that requires two")
	}
}
