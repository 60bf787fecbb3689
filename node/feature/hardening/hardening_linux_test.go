package hardening

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/spec/fileset"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/scap"
)

type inputs = map[string]any

// testHost is the only voter of its fleet. It stores the same file as the content "ds" and the snapshot
// "packages". The content "other" is for another system, and "relaxed" and "typo" are tailoring files.
type testHost struct {
	*Part
	t           *testing.T
	dir, sha256 string
	client      *rpc.Client
}

func (*testHost) ID() fleet.NodeID              { return fleet.NodeIDOf(fleet.PublicKey{1}) }
func (h *testHost) RPC() *rpc.Client            { return h.client }
func (h *testHost) File(name string) string     { return filepath.Join(h.dir, name) }
func (h *testHost) Voters() []fleet.NodeID      { return []fleet.NodeID{h.ID()} }
func (*testHost) Trust() *identity.Trust        { return &identity.Trust{K: 1} }
func (*testHost) Log(string) *slog.Logger       { return slog.New(slog.DiscardHandler) }
func (*testHost) CheckPeer(identity.Peer) error { return nil }

func newHost(t *testing.T) *testHost {
	if _, err := findOscap(); err != nil && os.Getenv("FLEET_REQUIRE_TOOLS") == "" {
		t.Skip(err)
	}
	var net rpctest.Net
	h := &testHost{t: t, dir: t.TempDir()}
	h.client = net.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: h.ID()})
	h.Part = New(h, inventory.New(nil, ""), filestore.New(h))
	content, tailoring := h.sample("ds.xml"), h.sample("tailoring.xml")
	h.sha256 = fleet.Sum([]byte(content)).String()
	forAnotherSystem := strings.Replace(content, "<version>", `<platform idref="cpe:/o:example:none"/><version>`, 1)
	stored := &rpc.StoredSetsResponse{Sets: []rpc.StoredSet{
		h.store(fleet.HardeningContentType, "ds", content),
		h.store(fleet.SnapshotType, "packages", content),
		h.store(fleet.HardeningContentType, "other", forAnotherSystem),
		h.store(fleet.HardeningContentType, "relaxed", tailoring),
		h.store(fleet.HardeningContentType, "typo", strings.Replace(tailoring, "rule_exists", "rule_exsits", 1)),
	}}
	net.Serve(t, h.ID(), func(s *rpc.Server) {
		rpc.MethodStoredSets.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.StoredSetsResponse, error) { return stored, nil })
	})
	testcheck.NoError(t, os.WriteFile(h.File("secret"), nil, 0o600))
	return h
}

func (h *testHost) sample(name string) string {
	b, err := os.ReadFile("../../spec/scap/testdata/" + name)
	testcheck.NoError(h.t, err)
	return strings.ReplaceAll(string(b), "@DIR@", h.dir)
}

func (h *testHost) store(typ, name, content string) rpc.StoredSet {
	file := fileset.File{SHA256: fleet.Sum([]byte(content)).String(), Size: int64(len(content))}
	testcheck.NoError(h.t, h.files.Save(file, strings.NewReader(content)))
	manifest, err := h.files.Keep(fileset.NewManifest([]fileset.Entry{{Name: name, File: file}}))
	testcheck.NoError(h.t, err)
	return rpc.StoredSet{Type: typ, Name: name, Manifest: manifest}
}

// run runs the action, by default with the profile "base", and checks that its error contains want.
func (h *testHost) run(ctx context.Context, in inputs, want string) {
	h.t.Helper()
	all := inputs{"content": "ds", "profile": "base"}
	maps.Copy(all, in)
	err := h.runStep(ctx, &runcmd.Task{Step: &document.Step{Inputs: all}, DirPath: h.dir, Stdout: io.Discard})
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		h.t.Fatalf("%v: got %v, want %q", in, err, want)
	}
}

// expect compares the only state, as "passed/failed/manual/not applicable, results, reason".
func (h *testHost) expect(now time.Time, want string) inventoryspec.ScapSummary {
	h.t.Helper()
	all, err := h.states(now)
	if err != nil || len(all) != 1 {
		h.t.Fatalf("got %+v, %v; want %q", all, err, want)
	}
	s, results := all[0].Summary, []string{}
	for _, r := range all[0].Results {
		results = append(results, r.Rule+"="+r.Result)
	}
	if got := fmt.Sprintf("%s/%s/%s/%s %s %s", s.PassedCount, s.FailedCount, s.ManualCount, s.NotApplicableCount, results, s.Unknown+s.Stale); got != want {
		h.t.Errorf("got  %q\nwant %q", got, want)
	}
	return s
}

func (h *testHost) expectFiles(want string) {
	h.t.Helper()
	names, _ := filepath.Glob(h.path("*"))
	for i, name := range names {
		names[i] = strings.Replace(filepath.Base(name), h.sha256, "content", 1)
	}
	if got := strings.Join(slices.Sorted(slices.Values(names)), " "); got != want {
		h.t.Errorf("got the files %q, want %q", got, want)
	}
}

const passing = "2/0/1/0 [exists=pass private=pass door=manual] "

func TestScan(t *testing.T) {
	h, ctx := newHost(t), t.Context()
	h.run(ctx, inputs{"profile": "bsae"}, `no profile "bsae"; it has Base, foreign`)
	h.run(ctx, inputs{"content": "packages"}, `there is no stored content "packages"`)
	h.run(ctx, inputs{"profile": "../base"}, "invalid name")
	h.expectFiles("")

	h.run(ctx, inputs{"sha256": h.sha256, "maxAgeDays": "2"}, "")
	s := h.expect(time.Now().Add(47*time.Hour), passing)
	h.expect(time.Now().Add(49*time.Hour), passing+"the scan is older than 2 days: run fleet hardening scan")
	h.expect(time.Now().Add(-25*time.Hour), passing+"the scan is dated in the future: check the clock, and run fleet hardening scan")
	xml, err := os.ReadFile(s.ResultFile)
	if err != nil || fleet.Sum(xml).String() != s.ResultSHA256 || s.ContentSHA256 != h.sha256 || s.ContentVersion != "1.5" {
		t.Errorf("got %+v, %v", s, err)
	}
	for result, count := range map[string]inventoryspec.Number{"pass": s.PassedCount, "fail": s.FailedCount, "notchecked": s.ManualCount} {
		if n := strings.Count(string(xml), "<result>"+result+"<"); inventoryspec.N(n) != count {
			t.Errorf("%s: oscap has %d, the summary has %s", result, n, count)
		}
	}

	testcheck.NoError(t, os.Chmod(h.File("secret"), 0o644))
	testcheck.NoError(t, os.WriteFile(h.path(h.sha256), []byte("a damaged cache"), 0o600))
	h.run(ctx, nil, "")
	h.expect(time.Now(), "1/1/1/0 [exists=pass private=fail door=manual] ")
	testcheck.NoError(t, os.Chmod(h.File("secret"), 0o600))
	h.run(ctx, inputs{"profile": "xccdf_test_profile_Base"}, "")
	h.expect(time.Now(), passing)

	h.run(ctx, inputs{"operation": "Remove", "content": ""}, "")
	h.expectFiles("")
	h.run(ctx, inputs{"profile": "foreign"}, "another operating system")
	h.expect(time.Now(), "0/0/0/1 [foreign=notapplicable] no rule of the profile was checked: the content may be for another operating system or release")
}

// "fleet hardening scan --all" in a mixed fleet gives some hosts the content of another system.
func TestScanThatChecksNothingKeepsResults(t *testing.T) {
	h, ctx := newHost(t), t.Context()
	for _, tc := range []struct {
		mode os.FileMode
		want string
	}{{0o644, "1/1/1/0 [exists=pass private=fail door=manual] "}, {0o600, passing}} {
		testcheck.NoError(t, os.Chmod(h.File("secret"), tc.mode))
		h.run(ctx, nil, "")
		h.run(ctx, inputs{"content": "other"}, "another operating system or release; the earlier results are kept")

		s := h.expect(time.Now(), tc.want)
		if s.Content != "ds" || !strings.HasPrefix(s.LaterFailure, "with other: no rule") {
			t.Errorf("got %+v", s)
		}
		for file, digest := range map[string]string{s.ResultFile: s.ResultSHA256, s.ARFFile: s.ARFSHA256} {
			if b, err := os.ReadFile(file); err != nil || fleet.Sum(b).String() != digest {
				t.Errorf("%s was replaced: %v", file, err)
			}
		}
		h.expectFiles("base.arf base.json base.xml content")
	}

	h.run(ctx, nil, "")
	if s := h.expect(time.Now(), passing); s.LaterFailure != "" {
		t.Errorf("a good scan keeps %q", s.LaterFailure)
	}
}

// If the same content stops applying, the host has changed, so its earlier pass no longer counts.
func TestContentThatNoLongerApplies(t *testing.T) {
	earlier, later := stateWith("pass pass"), stateWith("notapplicable notapplicable")
	if !earlier.outlives(later, nil) || !strings.HasPrefix(earlier.after(later, nil).Summary.Unknown, "no rule") {
		t.Errorf("got %+v", earlier.after(later, nil))
	}

	const skipped = " notapplicable notapplicable"
	if stateWith("fail"+skipped).outlives(stateWith("pass"+skipped), nil) {
		t.Error("a host that always skips most rules keeps a failure that was fixed")
	}
}

func TestFailedRuleIsExplained(t *testing.T) {
	h := newHost(t)
	testcheck.NoError(t, os.Chmod(h.File("secret"), 0o644))
	h.run(t.Context(), nil, "")

	all, err := h.states(time.Now())
	testcheck.NoError(t, err)
	want := fmt.Sprintf("private: found %s (mode 0644, owner %d:%d)", h.File("secret"), os.Getuid(), os.Getgid())
	if results := all[0].Results; results[0].Detail != "" || results[1].Detail != want {
		t.Errorf("got %+v, want %q", results, want)
	}
}

func TestTailoring(t *testing.T) {
	h, ctx := newHost(t), t.Context()
	testcheck.NoError(t, os.Chmod(h.File("secret"), 0o644))
	h.run(ctx, inputs{"tailoring": "relaxed"}, `the tailoring file has no profile "base"`)
	h.expectFiles("")

	h.run(ctx, inputs{"tailoring": "relaxed", "profile": "relaxed"}, "")
	const results = "1/0/1/0 [exists=pass door=manual] "
	if s := h.expect(time.Now(), results); s.Tailoring != "relaxed" || s.TailoringSHA256 != fleet.Sum([]byte(h.sample("tailoring.xml"))).String() {
		t.Errorf("got %+v", s)
	}

	const misspelled = "the tailoring file refers to xccdf_test_rule_exsits, which the content lacks"
	h.run(ctx, inputs{"tailoring": "typo", "profile": "relaxed"}, misspelled)
	h.expect(time.Now(), results+"the scan failed: "+misspelled)
	h.run(ctx, inputs{"tailoring": "relaxed", "tailoringSHA256": "00", "profile": "relaxed"}, "relaxed has the SHA-256")
	h.run(ctx, inputs{"tailoring": "ds", "profile": "relaxed"}, "expected an XCCDF tailoring file")
}

// After a failed scan, the earlier results remain, but the host is unknown.
func TestFailureEndsPass(t *testing.T) {
	h, realPath := newHost(t), searchPath
	t.Cleanup(func() { searchPath = realPath })
	h.run(t.Context(), nil, "")
	pass, err := h.states(time.Now())
	testcheck.NoError(t, err)
	for _, tt := range []struct {
		oscap string // a script that replaces it; $6 is the file for results
		in    inputs
		want  string
	}{
		{"absent", nil, "oscap is not installed: install the package openscap-scanner; on SUSE openscap-utils, and on Ubuntu 22.04 libopenscap8"},
		{"echo no memory >&2; kill -SEGV $$", nil, "oscap crashed or was killed (signal 11): no memory"},
		{"echo bad content >&2; exit 1", nil, "oscap exited with code 1: bad content"},
		{"exit 0", nil, "oscap wrote no results: open " + h.File("results.xml") + ": no such file or directory"},
		{`printf '<TestResult>' >"$6"`, nil, "cannot read the results of oscap: XML syntax error on line 1: unexpected EOF"},
		{"exec sleep 60", nil, "oscap timed out: raise the limit with --timeout"},
		{"", inputs{"memoryMiB": "1"}, "oscap needs more than 1 MiB of memory: raise the limit with --memory"},
		{"", inputs{"sha256": "00"}, "ds has the SHA-256 " + h.sha256 + ", not 00"},
		{"", inputs{"content": "packages"}, `there is no stored content "packages": see fleet hardening content ls`},
	} {
		testcheck.NoError(t, h.save(&pass[0]))
		testcheck.NoError(t, os.WriteFile(h.path("base.xml"), nil, 0o600))
		limit := time.Minute
		if searchPath = realPath; tt.oscap == "absent" {
			searchPath = t.TempDir()
		} else if tt.oscap != "" {
			testcheck.NoError(t, os.WriteFile(h.File("oscap"), []byte("#!/bin/sh\n"+tt.oscap), 0o700))
			searchPath = h.dir + ":" + realPath
		}
		if strings.Contains(tt.oscap, "sleep") {
			limit = time.Second
		}
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		h.run(ctx, tt.in, tt.want)
		cancel()
		h.expect(time.Now(), passing+"the scan failed: "+tt.want)
		if _, err := os.Stat(h.path("base.xml")); err != nil {
			t.Errorf("%s: the earlier XML is lost", tt.want)
		}
	}
}

func TestInterruptedOrDamaged(t *testing.T) {
	h := newHost(t)
	testcheck.NoError(t, os.MkdirAll(h.path(""), 0o700))
	for _, earlier := range []string{"/// [] ", passing} { // the first scan of a profile, and then one after a pass
		testcheck.NoError(t, os.WriteFile(h.path("base.running"), nil, 0o600))
		h.expect(time.Now(), earlier+interrupted)
		h.run(t.Context(), nil, "")
		h.expect(time.Now(), passing)
	}

	// A scan in progress keeps the last result, unless the scan before it was interrupted.
	pass, err := h.states(time.Now())
	testcheck.NoError(t, err)
	h.whileScanning(func() { h.expect(time.Now(), passing) })
	testcheck.NoError(t, h.save(&pass[0]))
	testcheck.NoError(t, os.WriteFile(h.path("base.running"), nil, 0o600))
	h.whileScanning(func() { h.expect(time.Now(), passing+interrupted) })

	for _, text := range []string{"{", `{"Version":2}`} {
		testcheck.NoError(t, os.WriteFile(h.path("base.json"), []byte(text), 0o600))
		h.expect(time.Now(), "/// [] the results are damaged or from a newer release: run fleet hardening scan")
	}
}

// whileScanning calls check during a scan, which then fails.
func (h *testHost) whileScanning(check func()) {
	defer func(path string) { searchPath = path }(searchPath)
	searchPath = h.dir + ":" + searchPath
	testcheck.NoError(h.t, syscall.Mkfifo(h.File("fifo"), 0o600))
	testcheck.NoError(h.t, os.WriteFile(h.File("oscap"), []byte("#!/bin/sh\ncat "+h.File("fifo")), 0o700))
	go func() {
		if f, err := os.OpenFile(h.File("fifo"), os.O_WRONLY, 0); err == nil {
			defer f.Close()
			check()
		}
	}()
	h.run(h.t.Context(), nil, "oscap wrote no results")
	testcheck.NoError(h.t, os.Remove(h.File("fifo")))
}

func TestInconclusiveResults(t *testing.T) {
	for results, want := range map[string]string{
		"pass informational notapplicable": "", "pass notapplicable": "", "manual": "no rule of the profile was checked", "": "no rule of the profile was checked",
		"pass manual manual": "2 of 3 rules were not checked", "pass error unknown": "2 of 3 rules could not be evaluated", "pass notapplicable notapplicable": "2 of 3 rules do not apply",
	} {
		if got, _, _ := strings.Cut(stateWith(results).Summary.Unknown, ":"); got != want {
			t.Errorf("%s: got %q, want %q", results, got, want)
		}
	}
}

// stateWith returns the state after a scan whose rules have these results.
func stateWith(results string) *state {
	var rules []scap.Result
	for result := range strings.FieldsSeq(results) {
		rules = append(rules, scap.Result{Result: result})
	}
	s := new(state)
	s.recordResults(rules)
	return s
}
