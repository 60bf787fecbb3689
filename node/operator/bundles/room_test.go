package bundles

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator"
	"fleet/node/operator/compliance"
	"fleet/node/operator/definitions"
	"fleet/node/operator/patching"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/stores"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
	"fleet/node/system/digestfile"
)

func startRoom(t *testing.T, name string, hosts int) *client.Client {
	f, err := devfleet.Start(t.Context(), devfleet.Options{Dir: filepath.Join(t.TempDir(), "fleet"), Name: name, Nodes: hosts, Quorum: 1, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(t, err)
	t.Cleanup(func() { testcheck.NoError(t, f.Stop(context.Background())) })
	api, err := client.Open(t.Context(), f.Credential(), client.Options{KeepTrust: func(fleet.PublicKey, *identity.Trust) {}})
	testcheck.NoError(t, err)
	t.Cleanup(api.Close)
	return api
}

func TestImport(t *testing.T) {
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		t.Skip("a store requires root on Linux")
	}
	t.Parallel()
	ctx, api := t.Context(), startRoom(t, "east", 1)
	put := func(typ, name string, content []byte) {
		_, err := definitions.Put(ctx, api, typ, []client.Change{definitions.NewVersion(name, content, nil)}, nil)
		testcheck.NoError(t, err)
	}
	load := func(f *Folder, name string) error {
		im, err := PlanImport(ctx, api, f.Dir, name, snapshots.Options{Transfer: stores.Transfer{Now: time.Now, Progress: func(string) {}}})
		if err == nil {
			_, err = im.Run(ctx)
		}
		return err
	}
	first := writeBundle(t, itemOf("package/b.all 1"))
	increment, _ := sampleBundle(t)
	testcheck.Error(t, load(first, "nov"), fleet.Conflict, "not a trusted key")
	put(fleet.BundleSignerType, "office", snapshot.Encode(&snapshot.Signer{Key: testKey.Public().Text()}))
	testcheck.Error(t, load(increment, "dec"), fleet.Conflict, "continues snapshot nov")
	testcheck.NoError(t, load(first, "nov"))
	testcheck.Error(t, load(increment, "nov"), fleet.Conflict, "exists with other files")
	testcheck.NoError(t, load(increment, "dec"))

	put(fleet.SnapshotLabelType, "prod", snapshot.Encode(&snapshot.Label{Snapshot: "dec"}))
	_, err := definitions.Remove(ctx, api, fleet.SnapshotType, []string{"dec"})
	testcheck.Error(t, err, fleet.Conflict, "has the label prod")
}

func TestOldDiskIsNoted(t *testing.T) {
	newest := &snapshots.View{Name: "dec", Snapshot: snapshot.Snapshot{Created: "2026-12-01T09:00:00Z"}}
	for created, want := range map[string]string{
		"2026-11-01T09:00:00Z": "this bundle of 2026-11-01 is older than snapshot dec; check that this is the right disk",
		"2026-12-01T09:00:00Z": "this bundle of 2026-12-01 was already imported as snapshot dec",
		"2027-01-01T09:00:00Z": "",
	} {
		im := &Import{Storing: &snapshots.Storing{Earlier: []*snapshots.View{newest}}}
		im.Created = created
		im.noteOldDisk()
		if got := strings.Join(im.Notes, "\n"); got != want {
			t.Errorf("a bundle of %s: got %q, want %q", created, got, want)
		}
	}
}

func TestEvidence(t *testing.T) {
	t.Parallel()
	east, west, dir, now := startRoom(t, "east", 2), startRoom(t, "west", 1), t.TempDir(), time.Now()
	var f *Folder
	var err error
	for i, api := range []*client.Client{west, east, east} {
		f, _, err = WriteEvidence(t.Context(), api, dir, EvidenceOptions{Key: testKey, Now: now.Add(time.Duration(i) * time.Second)})
		testcheck.NoError(t, err)
	}
	var rooms []*Room
	signers := []string{testKey.Public().Text()}
	for _, path := range FindEvidence(dir) {
		room, err := ReadEvidence(t.Context(), path, signers)
		testcheck.NoError(t, err)
		rooms = append(rooms, room)
	}
	rooms = Newest(rooms)
	got := operator.Map(rooms, func(r *Room) string { return fmt.Sprint(r.Name, " ", r.Count(patching.Unknown), r.AuditLines > 0) })
	if !slices.Equal(got, []string{"east 2 true", "west 1 true"}) || rooms[0].Folder != f.Dir {
		t.Errorf("got %q; want the newest evidence of each room, with hosts that were never scanned", got)
	}

	read := func() error { _, err := ReadEvidence(t.Context(), f.Dir, signers); return err }
	for _, name := range []string{complianceFile, patchesFile, changesFile, auditFile, cvesFile} {
		path := filepath.Join(f.Dir, name)
		b, _ := os.ReadFile(path)
		testcheck.NoError(t, os.WriteFile(path, bytes.Replace(b, []byte("\n"), []byte(" "), 1), 0o600))
		testcheck.Error(t, read(), fleet.Corrupt, name+" has changed")
		testcheck.NoError(t, os.WriteFile(path, b, 0o600))
	}

	// Evidence from release 0.4.0 has no CVEs. A file that the manifest does not list is not signed.
	f.Files = slices.DeleteFunc(f.Files, func(i Item) bool { return i.Name == cvesFile })
	testcheck.NoError(t, f.sign(testKey))
	if room, err := ReadEvidence(t.Context(), f.Dir, signers); err != nil || room.CVEs != nil {
		t.Errorf("the report has %+v, %v; want no CVEs", room, err)
	}

	f.Notes = []string{"changes may be missing"}
	testcheck.NoError(t, f.sign(testKey))
	if room, err := ReadEvidence(t.Context(), f.Dir, signers); err != nil || !slices.Equal(room.Notes, f.Notes) {
		t.Errorf("the report has %+v, %v; want the evidence's notes", room, err)
	}
	testcheck.NoError(t, f.sign(otherKey))
	testcheck.Error(t, read(), fleet.Conflict, "not a trusted key")

	// The signer of evidence cannot replace the audit trail with another fleet's.
	trail := filepath.Join(f.Dir, auditFile)
	testcheck.NoError(t, os.Rename(filepath.Join(rooms[1].Folder, auditFile), trail))
	f.Files[0].File, _ = digestfile.Identify(trail)
	testcheck.NoError(t, f.sign(testKey))
	testcheck.Error(t, read(), fleet.Corrupt, "wrong fleet")
}

func TestFormerHosts(t *testing.T) {
	path := filepath.Join(t.TempDir(), auditFile)
	line := `{"Hosts":[{"InstanceId":"mi-00000000000000001","Name":"web1"},{"InstanceId":"mi-00000000000000002","Name":"web2"}]}` + "\n"
	testcheck.NoError(t, os.WriteFile(path, []byte("{}\n"+line+line), 0o600))
	var web1 fleet.NodeView
	web1.InstanceId, web1.Name = "mi-00000000000000001", "web1"
	want := []string{"package changes may be missing for hosts that have left the fleet: web2"}
	if got, err := historyGaps(path, []fleet.NodeView{web1}); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestEvidenceNamesRestores(t *testing.T) {
	const trail = `{"Time":"2026-03-01T09:00:00Z","Action":"RestoreBackup","Outcome":"Denied"}
{"Time":"2026-03-01T10:00:00.5Z","Action":"RestoreBackup","Outcome":"Success","Detail":{"LastChange":"2026-03-01T02:00:00Z"}}
`
	path := filepath.Join(t.TempDir(), auditFile)
	testcheck.NoError(t, os.WriteFile(path, []byte(trail), 0o600))

	want := []string{"a backup was restored at 2026-03-01T10:00:00Z: " +
		"audit lines from 2026-03-01T02:00:00Z until then are lost, and package changes may be missing"}
	if got, err := historyGaps(path, nil); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestHostStatus(t *testing.T) {
	const ok, bad, unknown = patching.Compliant, patching.NonCompliant, patching.Unknown
	for _, tt := range []struct{ patches, rule, problem, want string }{
		{ok, ok, "", ok}, {ok, bad, "", bad}, {bad, ok, "", bad}, {unknown, bad, "", bad}, {bad, unknown, "", bad},
		{ok, unknown, "", unknown}, {"", ok, "", unknown}, {ok, ok, "the query failed", unknown},
	} {
		var r Room
		rule := compliance.RuleEvidence{Standing: compliance.Standing{Rule: "ssh", Problem: tt.problem}, Hosts: []compliance.Verdict{{ID: "a", Status: tt.rule}, {ID: "b", Status: bad}}}
		if r.addHosts([]patching.Host{{InstanceId: "a", Compliance: tt.patches}}, []compliance.RuleEvidence{rule}); r.Count(tt.want) != 1 {
			t.Errorf("%+v: got %+v", tt, r.Hosts)
		}
	}
}

func TestInstalledPatchesAreNotMissing(t *testing.T) {
	report := &patchspec.Report{Patches: []patchspec.Patch{
		{State: patchspec.Missing}, {State: patchspec.Failed}, {State: patchspec.PendingReboot}, {State: patchspec.InstalledRejects},
	}}
	var r Room
	r.addHosts([]patching.Host{{Report: report}}, nil)
	if h := r.Hosts[0]; h.Missing != 2 || h.PendingReboot != 1 || h.Rejected != 1 {
		t.Errorf("got %+v; want 2 missing, 1 that awaits a reboot and 1 rejected", h)
	}
}

// A host controls its Reason, which the report prints as CSV.
func TestFormulasStayText(t *testing.T) {
	for _, reason := range []string{"=1+1", "+a", "-a", "@a"} {
		var r Room
		var csv strings.Builder
		r.addHosts([]patching.Host{{Reason: reason}}, nil)
		if err := operator.WriteCSV(&csv, [][]string{{r.Hosts[0].Reason}}); err != nil || csv.String() != "'"+reason+"\n" {
			t.Errorf("%s: got %q, %v", reason, csv.String(), err)
		}
	}
}
