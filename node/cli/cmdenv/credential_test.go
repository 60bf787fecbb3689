package cmdenv

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/system/service"
)

func TestUnusedDataDirectory(t *testing.T) {
	for entry, want := range map[string]bool{".": true, "lost+found": true, "keys": false} {
		dir := t.TempDir()
		testcheck.NoError(t, os.MkdirAll(filepath.Join(dir, entry), 0o700))

		if got := isUnused(dir); got != want {
			t.Errorf("with %s: got %v, want %v", entry, got, want)
		}
	}
}

type stoppedService struct {
	service.Manager
	installed bool
}

func (s stoppedService) Status(context.Context) (service.Status, error) {
	return service.Status{Installed: s.installed}, nil
}

func TestStoppedServiceIndicatesAnAgent(t *testing.T) {
	for _, installed := range []bool{false, true} {
		e := &Env{Manager: func() (service.Manager, error) { return stoppedService{installed: installed}, nil }}
		if got := e.mayHaveService(t.Context()); got != installed {
			t.Errorf("installed is %v, got %v", installed, got)
		}
	}
}
