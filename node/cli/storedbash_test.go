package cli

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/associations"
	"fleet/node/operator/windows"
	"fleet/node/spec/folder"
)

// Scripts that an earlier client stored keep /bin/sh, and get a warning.
func TestStoredBashSyntax(t *testing.T) {
	const (
		windowText = "kind: window\nName: old\nDuration: 1h\nLabels: [a=b]\nTasks:\n  - Script: echo {a,b}\n"
		stateText  = "kind: association\nName: old\nSchedule: once\nPaused: true\nLabels: [a=b]\nScript: echo {a,b}\n"
		warning    = ` old: /bin/sh may misread the bash syntax "echo \{a,b\}"`
	)
	w, f := startFleet(t, 1, 1)
	api, err := client.Open(t.Context(), f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()

	window, err := folder.ParseWindowFile([]byte(windowText))
	testcheck.NoError(t, err)
	_, err = windows.Put(t.Context(), api, "old", &window.Window, "", time.Now())
	testcheck.NoError(t, err)
	state, err := folder.ParseAssociationFile([]byte(stateText))
	testcheck.NoError(t, err)
	_, err = associations.Put(t.Context(), api, "old", &state.Association, "", true)
	testcheck.NoError(t, err)

	dir := t.TempDir()
	for noun, text := range map[string]string{"window": windowText, "state": stateText} {
		file := filepath.Join(dir, noun, "old.yaml")
		testcheck.NoError(t, os.Mkdir(filepath.Dir(file), 0o700))
		testcheck.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		w.check(t, 0, ``, warning, noun, "show", "old")
		w.check(t, 0, `version 1, unchanged`, warning, noun, "put", "-f", file)
	}
	w.check(t, 0, `version 1, unchanged`, warning, "state", "put", "old", "--label", "a=b", "--schedule", "once", "--", "echo {a,b}")
	w.check(t, 0, ``, "window"+warning, "diff", dir)
	w.check(t, 0, ``, "association"+warning, "diff", dir)
}
