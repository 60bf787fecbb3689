package ticket

import (
	"bytes"
	"testing"
)

func FuzzVerifyReceipt(f *testing.F) {
	host := testKey(40)
	signed := SignReceipt(host, testReceipt())
	f.Add(signed)
	f.Add(signed[:receiptFixed])
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := VerifyReceipt(b, testReceipt(), host.Public()); (err == nil) != bytes.Equal(b, signed) {
			t.Errorf("%x: %v", b, err)
		}
	})
}
