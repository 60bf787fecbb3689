package patch

import (
	"os"
	"testing"

	"fleet/node/document"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

func FuzzLoad(f *testing.F) {
	released, err := os.ReadFile("testdata/corpus/0.2.0/state.json")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(released)
	f.Add([]byte(`{"Seen":null}`))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := os.WriteFile(statePath(dir), b, 0o600); err != nil {
			t.Fatal(err)
		}
		if s, err := Load(dir); err == nil && s.Seen == nil {
			t.Error("Seen is nil, so the next scan would panic")
		}
	})
}

func FuzzParseOrder(f *testing.F) {
	f.Add(patchspec.Install, "openssl, CVE-2026-*", "false", "10", "openssl.amd64 3.0.17-1 2026-12-17T12:00:00Z")
	f.Add(patchspec.Install, "", "true", "", "")
	f.Add(patchspec.Scan, ",", "true", "x", " ")
	f.Fuzz(func(t *testing.T, operation, only, preview, watch, seen string) {
		o, err := parseOrder(&document.Step{Inputs: map[string]any{
			"operation": operation, "installOverrideList": only, "preview": preview, "watchServices": watch, "firstSeen": []any{seen},
		}})
		if err != nil {
			return
		}
		if o.Operation != patchspec.Scan && (o.Operation != patchspec.Install || o.Preview) {
			t.Errorf("accepted %+v", o)
		}
		patchscan.FirstSeen{}.Learn(o.FirstSeen) // must not panic
	})
}
