package cli

import (
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

// While voterIsNewer is set, the voters of this process store the freeze "newer" unchecked, as a
// release that knows its fields would.
var voterIsNewer atomic.Bool

func init() {
	i := slices.IndexFunc(definition.Types, func(t definition.Type) bool { return t.Name == fleet.FreezeType })
	check := definition.Types[i].Check
	definition.Types[i].Check = func(name string, content []byte, attributes map[string]string) error {
		if name == "newer" && voterIsNewer.Load() {
			return nil
		}
		return check(name, content, attributes)
	}
}

// node/operator/folders tests each type. This tests what the commands print, and their exit codes.
func TestObjectsOfANewerRelease(t *testing.T) {
	w, f := startFleet(t, 1, 1)
	api, err := client.Open(t.Context(), f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()

	store := func(typ, name, content string, attributes map[string]string) {
		t.Helper()
		change := client.Change{DefineItem: fleet.DefineItem{Name: name, Attributes: attributes}, Content: []byte(content)}
		_, err := api.Define(t.Context(), typ, []client.Change{change})
		testcheck.NoError(t, err)
	}
	const freeze = `{"Periods":[{"From":"2099-01-01T00:00:00Z","Until":"2099-01-02T00:00:00Z"}]}`
	store(fleet.FreezeType, "known", freeze, map[string]string{"Team": "a program's own attribute"})
	voterIsNewer.Store(true)
	store(fleet.FreezeType, "newer", `{"Future":1,`+freeze[1:], nil)
	voterIsNewer.Store(false)

	const named = `cannot read freeze newer: .*Future.*\n.*upgrade fleet on this machine`
	w.check(t, cmdenv.ExitPart, `^known\n$`, named, "freeze", "ls", "-o", "name")
	w.check(t, cmdenv.ExitFailed, `^$`, named, "freeze", "show", "newer")
	w.check(t, cmdenv.ExitDone, `known`, ``, "freeze", "show", "known")
	w.check(t, cmdenv.ExitFailed, `^$`, named, "freeze", "put", "newer", "--from", "2099-02-01", "--until", "2099-02-02")

	dir := t.TempDir()
	write := func(name, content string) {
		t.Helper()
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "freezes", name), []byte(content), 0o600))
	}
	w.check(t, cmdenv.ExitPart, `^[^\n]*known.yaml\n$`, named, "export", dir)

	// Without a file, it matters only for pruning.
	w.check(t, cmdenv.ExitDone, `^$`, named, "diff", dir)
	w.check(t, cmdenv.ExitPart, `^$`, named, "diff", dir, "--prune")
	w.check(t, cmdenv.ExitPart, `^$`, named, "apply", dir, "--prune")

	// A newer client has exported its file, and someone has added another freeze.
	known, err := os.ReadFile(filepath.Join(dir, "freezes", "known.yaml"))
	testcheck.NoError(t, err)
	newerFile := string(known) + "Future: 1\n"
	write("newer.yaml", newerFile)
	write("added.yaml", string(known))
	w.check(t, cmdenv.ExitPart, `^added\n$`, named, "diff", dir, "-o", "name")
	w.check(t, cmdenv.ExitPart, ``, named, "apply", dir, "--dry-run")
	w.check(t, cmdenv.ExitPart, `^added\n$`, named, "apply", dir, "--prune", "-o", "name")
	w.check(t, cmdenv.ExitPart, `^$`, named, "export", dir, "--prune")
	if got, err := os.ReadFile(filepath.Join(dir, "freezes", "newer.yaml")); string(got) != newerFile {
		t.Errorf("its file after export: got %q, %v, want %q", got, err, newerFile)
	}

	// The same key is a mistake in the file of a definition that this release can read.
	write("added.yaml", newerFile)
	w.check(t, cmdenv.ExitUsage, `^$`, `added.yaml.*unknown key "Future"`, "apply", dir)

	// It could also be a newer client's edit that is not applied yet, so export keeps such files.
	write("pending.yaml", newerFile)
	w.check(t, cmdenv.ExitPart, `^$`, `(?s)cannot read file .*added.yaml.*cannot read file .*pending.yaml`, "export", dir, "--prune")
	for _, name := range []string{"added.yaml", "pending.yaml"} {
		if got, err := os.ReadFile(filepath.Join(dir, "freezes", name)); string(got) != newerFile {
			t.Errorf("%s after export: got %q, %v, want %q", name, got, err, newerFile)
		}
	}

	// A forecast does not claim to know what the freeze does.
	w.check(t, cmdenv.ExitDone, ``, ``, "window", "put", "daily", "--schedule", "cron(0 2 * * ? *)", "--duration", "1h", "--all", "--", "true")
	w.check(t, cmdenv.ExitPart, `unknown, because this client cannot read freeze newer`, named, "window", "next", "daily")

	// Pausing does not replace the content, but changing the owner would.
	const book = `{"schemaVersion":"0.3","mainSteps":[{"name":"a","action":"aws:sleep","inputs":{"Duration":"PT1S"}}]}`
	store(fleet.RunbookType, "nightly", book, map[string]string{runbook.PinnedAttribute: `{"Document/a":{"Future":1}}`})
	w.check(t, cmdenv.ExitPart, `^nightly\n$`, `cannot read runbook nightly`, "runbook", "ls", "-o", "name")
	w.check(t, cmdenv.ExitDone, ``, ``, "runbook", "pause", "nightly")
	w.check(t, cmdenv.ExitDone, ``, ``, "operator", "add", "robot", "--service", "--role", "viewer")
	w.check(t, cmdenv.ExitFailed, `^$`, `cannot read runbook nightly`, "runbook", "put", "nightly", "--owner", "robot")

	for typ, name := range map[string]string{fleet.FreezeType: "newer", fleet.RunbookType: "nightly"} {
		found, err := api.Definitions(t.Context(), fleet.DescribeDefinitionsRequest{Type: typ, Names: []string{name}})
		testcheck.NoError(t, err)
		if len(found.Definitions) != 1 || found.Definitions[0].Newest != 1 {
			t.Errorf("%s: got %+v, want its first version", name, found.Definitions)
		}
	}

	w.check(t, cmdenv.ExitDone, ``, ``, "freeze", "rm", "newer")
	w.check(t, cmdenv.ExitDone, `^added\nknown\n$`, `^$`, "freeze", "ls", "-o", "name")
}
