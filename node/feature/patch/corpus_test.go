package patch

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// The state.json of every release loads with all of its values.
func TestCorpus(t *testing.T) {
	at := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	const first, second = "6d5f1bb4-0000-4000-8000-000000000001", "6d5f1bb4-0000-4000-8000-000000000002"
	openssl := patchspec.Patch{
		Name: "openssl.amd64", Version: "3.0.9-1", Offered: "3.0.17-1", State: patchspec.Missing, Classification: "Security", Severity: "Important",
		Level: "HIGH", Since: at.Add(-72 * time.Hour), InstalledTime: at.Add(-900 * time.Hour), IDs: []string{"CVE-2026-0001"}, Reason: "held",
	}
	want := &Saved{
		Seen: map[string]time.Time{"openssl.amd64 3.0.17-1": openssl.Since},
		Open: &Run{
			Order: Order{
				Command: second, Operation: patchspec.Install, Reboot: true, Only: []string{"openssl"}, Baselines: []string{"web:3\n*\nOperatingSystem: DEBIAN\n"},
				FirstSeen: []string{"openssl.amd64 3.0.17-1 2026-12-17T12:00:00Z"}, Before: []string{"drain"}, After: []string{"undrain"},
				Watch: 10, JSON: true, Self: "mi-00000000000000001", Dir: "/var/lib/fleet/patch", Restarts: true,
			},
			Began: at.Add(time.Hour), Services: []string{"nginx.service"}, Tried: []patchspec.Patch{openssl},
			Drained: true, Ready: true, Failed: true, Restarts: true, Failures: map[string]string{"curl.amd64": "no space left"},
		},
		Changes: []patchspec.Change{
			{At: at, Command: first, Name: "bash.amd64", From: "5.2-1", To: "5.2-2", State: patchspec.Installed},
			{At: at, Command: first, Name: "curl.amd64", From: "7.88-1", To: "7.88-2", State: patchspec.Failed, Reason: "no space left"},
		},
		Last: &patchspec.Report{
			Operation: patchspec.Install, Command: first, Product: "Debian12", Baseline: "web:3", Started: at, Ended: at.Add(time.Minute),
			Counts: map[patchspec.State]int{patchspec.Installed: 310, patchspec.Missing: 1}, Patches: []patchspec.Patch{openssl}, With: []string{"libssl3"}, Reboot: []string{"new kernel"},
			Merge: []string{"/etc/bash.bashrc.dpkg-dist"}, Stopped: []string{"cron.service"}, Drained: "undrain failed",
			Notes: []string{"a mirror was slow"}, Error: "curl was not installed",
		},
		LastNoReboot: at,
	}
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		if err := want.save(dir); err != nil {
			t.Fatal(err)
		}
	}
	dirs, _ := filepath.Glob("testdata/corpus/*")
	if len(dirs) == 0 {
		t.Fatal("no corpus")
	}
	for _, dir := range dirs {
		got, err := Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		for field, v := range map[string][2]any{
			"Seen": {got.Seen, want.Seen}, "Open": {got.oldRun, want.Open}, "Changes": {got.Changes, want.Changes},
			"Last": {got.Last, want.Last}, "LastNoReboot": {got.LastNoReboot, want.LastNoReboot},
		} {
			if !reflect.DeepEqual(v[0], v[1]) {
				t.Errorf("%s: %s:\ngot  %+v\nwant %+v", dir, field, v[0], v[1])
			}
		}
	}
}

// fill gives every field of v a value.
func fill(v reflect.Value) {
	switch {
	case !v.CanSet():
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)))
	case v.Kind() == reflect.String:
		v.SetString("x")
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(2)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case v.Kind() == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			fill(field)
		}
	}
}

// Load ignores unknown fields, so renaming or removing a released one would lose data silently.
func TestCorpusFields(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		var all storedState
		fill(reflect.ValueOf(&all).Elem())
		b, err := json.Marshal(&all)
		testcheck.NoError(t, errors.Join(err, os.WriteFile(filepath.Join(dir, "fields.json"), b, 0o644)))
	}
	files, _ := filepath.Glob("testdata/corpus/*/fields.json")
	if len(files) == 0 {
		t.Fatal("no corpus")
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		testcheck.NoError(t, err)
		decoder := json.NewDecoder(bytes.NewReader(b))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(new(storedState)); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
}
