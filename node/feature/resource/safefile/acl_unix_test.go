//go:build unix

package safefile

import "testing"

// No value of the attribute causes a panic, or yields more entries than it has room for.
func FuzzParseACL(f *testing.F) {
	f.Add([]byte("\x02\x00\x00\x00\x02\x00\x04\x00\x47\x00\x00\x00\x08\x00"))
	f.Fuzz(func(t *testing.T, value []byte) {
		if got := len(parseACL(value)); got > len(value)/8 {
			t.Errorf("got %d entries from %d bytes, want at most one for 8", got, len(value))
		}
	})
}
