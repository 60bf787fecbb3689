package definitions

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestArgumentsOverrideTheParameterFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "parameters.yaml")
	testcheck.NoError(t, os.WriteFile(path, []byte("version: 1.10\nlist: [a, b]\n"), 0o600))
	got, err := DocumentParameters(path, []string{"list=c", "list=d=e"})
	if want := (map[string][]string{"version": {"1.10"}, "list": {"c", "d=e"}}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
