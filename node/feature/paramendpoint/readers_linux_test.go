package paramendpoint

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/verdict"
	"fleet/node/system/process"
)

// cacheWithDefault returns a cache in which /pw has two versions.
func cacheWithDefault(version uint32) *cacheEntry {
	pw := rpc.GrantedParameter{Name: "/pw", Default: version, Versions: []rpc.GrantedVersion{{N: 1}, {N: 2}}}
	return &cacheEntry{Granted: rpc.GrantedResponse{Parameters: []rpc.GrantedParameter{pw}}}
}

// A program is outdated from a rotation until it exits, even if the agent restarts in between.
func TestOutdatedProgram(t *testing.T) {
	program := exec.CommandContext(t.Context(), "sleep", "600")
	testcheck.NoError(t, program.Start())
	path := filepath.Join(t.TempDir(), readersFile)

	first := &New(nil, "", "").readers
	first.note(process.Identify(program.Process.Pid), []verdict.Read{{Reference: "/pw", Version: 1}, {Reference: "/pw:1", Version: 1}})
	testcheck.NoError(t, first.save(path))
	restarted := &New(nil, "", "").readers
	testcheck.NoError(t, restarted.load(path))

	if got := restarted.outdated(cacheWithDefault(1)); got != nil {
		t.Errorf("before the rotation: got %q, want none", got)
	}
	want := []string{fmt.Sprintf("sleep (PID %d) has /pw", program.Process.Pid)} // /pw:1 cannot change
	if got := restarted.outdated(cacheWithDefault(2)); !slices.Equal(got, want) {
		t.Errorf("after the rotation: got %q, want %q", got, want)
	}

	testcheck.NoError(t, program.Process.Kill())
	_ = program.Wait() // it reports the signal
	if got := restarted.outdated(cacheWithDefault(2)); got != nil {
		t.Errorf("after its exit: got %q, want none", got)
	}
}

// No content of the file may crash the agent.
func FuzzLoadReaders(f *testing.F) {
	f.Add([]byte(`{"version":1,"readers":[{"process":{"PID":1},"reads":[{"Reference":"/pw","Version":1}]}]}`))
	f.Add([]byte(`{"version":2}`))

	f.Fuzz(func(t *testing.T, content []byte) {
		path := filepath.Join(t.TempDir(), readersFile)
		testcheck.NoError(t, os.WriteFile(path, content, 0o600))

		table := &New(nil, "", "").readers
		if err := table.load(path); err != nil && !table.isEmpty() {
			t.Errorf("a file that failed with %v added readers", err)
		}
		table.outdated(cacheWithDefault(2))
	})
}
