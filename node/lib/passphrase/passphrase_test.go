package passphrase

import "testing"

// Other packages test with a lower cost, so this is the only check of the real one.
func TestCost(t *testing.T) {
	recipient, err := Recipient([]byte("correct horse"))
	if err != nil {
		t.Fatal(err)
	}

	stanzas, err := recipient.Wrap(make([]byte, 16))
	if err != nil {
		t.Fatal(err)
	}

	// The arguments of a scrypt stanza are the salt and the work factor.
	if got := stanzas[0].Args[1]; got != "18" {
		t.Errorf("the work factor is %s, want 18", got)
	}
}
