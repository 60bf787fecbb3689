package blob

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

// A blob's file is damaged or deleted while the store is open. The store stops claiming to have it, so the
// same bytes can be stored again.
func TestLostBlobIsStoredAgain(t *testing.T) {
	for name, lose := range map[string]func(s *Store, path string) error{
		"emptied, and then verified": func(s *Store, path string) error {
			testcheck.NoError(t, os.Truncate(path, 0))
			return s.Verify(t.Context())
		},
		"deleted by a repair": func(_ *Store, path string) error { return os.Remove(path) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := open(t, dir, 1<<20)
			ref, err := s.Put([]byte("output"))
			testcheck.NoError(t, err)

			testcheck.NoError(t, lose(s, filepath.Join(dir, ref.Digest.String())))
			_, err = s.Put([]byte("output"))
			testcheck.NoError(t, err)

			if got := string(read(t, s, ref.Digest)); got != "output" {
				t.Errorf("got %q, want the output", got)
			}
			if got := s.Used(); got != minimum {
				t.Errorf("got %d bytes in use, want %d for one blob", got, minimum)
			}
		})
	}
}
