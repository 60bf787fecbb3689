package bounded

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestReadInput(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	for _, size := range []int{0, 1023, 1024, 1025, 5000} {
		content := bytes.Repeat([]byte("x"), size)
		testcheck.NoError(t, os.WriteFile(path, content, 0o600))
		check := func(b []byte, err error) {
			if size > 1024 {
				testcheck.Error(t, err, fleet.TooLarge, fmt.Sprintf("has %d bytes, which exceeds the limit of 1 KiB", size))
			} else if err != nil || !bytes.Equal(b, content) {
				t.Errorf("read %d of %d bytes: %v", len(b), size, err)
			}
		}
		check(ReadFile(path, 1024))
		check(ReadInput("stdin", iotest.OneByteReader(bytes.NewReader(content)), 1024))
		check(ReadInput("stdin", iotest.DataErrReader(bytes.NewReader(content)), 1024))
	}
}

func TestPipeThatStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		defer w.Close()
		go w.Write(make([]byte, 20))
		_, err := ReadInput("stdin", r, 10)
		testcheck.Error(t, err, fleet.TooLarge, "stdin exceeds the limit of 10 bytes")
	})
}
