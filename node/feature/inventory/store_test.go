package inventory

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

func storeTask(own bool, items, where, remove string) *runcmd.Task {
	return &runcmd.Task{Account: process.Account{Own: own}, Step: &document.Step{Inputs: map[string]any{"items": items, "where": where, "remove": remove}}}
}

func TestStoreCustomTypes(t *testing.T) {
	folder := t.TempDir()
	testcheck.NoError(t, os.WriteFile(filepath.Join(folder, "a.json"), []byte(`{"TypeName": "Custom:B", "Content": {"K": "old"}}`), 0o644))
	const a, b = `{"TypeName": "Custom:A", "Content": [{"K": "a"}]}`, `{"TypeName": "Custom:B", "Content": [{"K": "b"}]}`
	for _, tt := range []struct {
		task          *runcmd.Task
		reason, after string
	}{
		{storeTask(false, "["+a+"]", "", ""), "only root", "Custom:B[[old]]"},
		{storeTask(true, "["+a+`, {"TypeName": "Custom:../x"}]`, "", ""), "invalid type name", "Custom:B[[old]]"},
		{storeTask(true, "["+a+"]", "", ""), "", "Custom:A[[a]] Custom:B[[old]]"},
		{storeTask(true, "["+b+"]", "K=b", ""), "", "Custom:A[[a]] Custom:B[[b] [old]]"},
		{storeTask(true, "["+b+"]", "", ""), "", "Custom:A[[a]] Custom:B[[b]]"},
		{storeTask(true, "", "", "Custom:A"), "", "Custom:B[[b]]"},
	} {
		o := storePlugin{&Inventory{folder: folder}}.Run(t.Context(), tt.task)
		var after []string
		for _, f := range (host{"/"}).readCustomTypes(folder) {
			after = append(after, fmt.Sprint(f.typ, f.content.Rows))
		}
		if (o.State == fleet.Success) != (tt.reason == "") || !strings.Contains(o.Reason, tt.reason) || strings.Join(after, " ") != tt.after {
			t.Errorf("%v: got %+v and %v, want %q and %s", tt.task.Step.Inputs, o, after, tt.reason, tt.after)
		}
	}
}

// Whatever a command stores, the host can read back.
func FuzzStoreCustomTypes(f *testing.F) {
	f.Add(`[{"TypeName": "Custom:A", "Captured": "2024-05-06T07:08:09Z", "Content": [{"K": "\u0000\ud83d\ude00<"}, null]}]`, "K=v")
	f.Fuzz(func(t *testing.T, items, where string) {
		folder := t.TempDir()
		o := storePlugin{&Inventory{folder: folder}}.Run(t.Context(), storeTask(true, items, where, ""))
		for _, stored := range (host{"/"}).readCustomTypes(folder) {
			if stored.err != nil || o.State != fleet.Success {
				t.Errorf("after %+v: %+v", o, stored)
			}
		}
	})
}
