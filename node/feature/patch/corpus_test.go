package patch

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"
)

// The state.json of every release loads with all of its values.
func TestCorpus(t *testing.T) {
	at := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	const first, second = "6d5f1bb4-0000-4000-8000-000000000001", "6d5f1bb4-0000-4000-8000-000000000002"
	openssl := Patch{
		Name: "openssl.amd64", Version: "3.0.9-1", Offered: "3.0.17-1", State: Missing, Classification: "Security", Severity: "Important",
		Level: "HIGH", Since: at.Add(-72 * time.Hour), InstalledTime: at.Add(-900 * time.Hour), IDs: []string{"CVE-2026-0001"}, Reason: "held",
	}
	want := &Saved{
		Seen: map[string]time.Time{"openssl.amd64 3.0.17-1": openssl.Since},
		Open: &Run{
			Order: Order{
				Command: second, Operation: Install, Reboot: true, Only: []string{"openssl"}, Baselines: []string{"web:3\n*\nOperatingSystem: DEBIAN\n"},
				FirstSeen: []string{"openssl.amd64 3.0.17-1 2026-12-17T12:00:00Z"}, Before: []string{"drain"}, After: []string{"undrain"},
				Watch: 10, JSON: true, Self: "mi-00000000000000001", Dir: "/var/lib/fleet/patch", Restarts: true,
			},
			Began: at.Add(time.Hour), Services: []string{"nginx.service"}, Tried: []Patch{openssl},
			Drained: true, Ready: true, Failed: true, Restarts: true, Failures: map[string]string{"curl.amd64": "no space left"},
		},
		Changes: []Change{
			{At: at, Command: first, Name: "bash.amd64", From: "5.2-1", To: "5.2-2", State: Installed},
			{At: at, Command: first, Name: "curl.amd64", From: "7.88-1", To: "7.88-2", State: Failed, Reason: "no space left"},
		},
		Last: &Report{
			Operation: Install, Command: first, Product: "Debian12", Baseline: "web:3", Started: at, Ended: at.Add(time.Minute),
			Counts: map[State]int{Installed: 310, Missing: 1}, Patches: []Patch{openssl}, With: []string{"libssl3"}, Reboot: []string{"new kernel"},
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
			"Seen": {got.Seen, want.Seen}, "Open": {got.Open, want.Open}, "Changes": {got.Changes, want.Changes},
			"Last": {got.Last, want.Last}, "LastNoReboot": {got.LastNoReboot, want.LastNoReboot},
		} {
			if !reflect.DeepEqual(v[0], v[1]) {
				t.Errorf("%s: %s:\ngot  %+v\nwant %+v", dir, field, v[0], v[1])
			}
		}
	}
}
