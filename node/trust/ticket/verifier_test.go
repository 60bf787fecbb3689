package ticket

import (
	"testing"

	"fleet/node/lib/testcheck"
)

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

func TestVerifierOfReleases(t *testing.T) {
	good, err := ParseSignedRelease(SignRelease(testKey(10), testRelease(1)))
	testcheck.NoError(t, err)
	forged, err := ParseSignedRelease(SignRelease(testKey(40), testRelease(1)))
	testcheck.NoError(t, err)

	var v Verifier
	trust := testTrust(1)
	for i, s := range []*SignedRelease{good, good, forged, forged, good} {
		if err := v.VerifyRelease(s, trust); (err == nil) != (s == good) {
			t.Errorf("release %d: %v", i, err)
		}
	}

	restored := testTrust(1)
	restored.Epoch++
	if err := v.VerifyRelease(good, restored); err == nil {
		t.Error("a release of an earlier epoch was accepted")
	}
}
