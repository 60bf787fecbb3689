package softwarepkg

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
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
	"fleet/node/spec/distributor"
	"fleet/node/spec/distributor/distributortest"
	"fleet/node/spec/fileset"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/process"
)

type inputs = map[string]any

// testHost is the first of three voters, and the only one that stores files.
type testHost struct {
	t      *testing.T
	dir    string
	client *rpc.Client
	part   *Part

	mu      sync.Mutex
	answers [3]map[string][]byte // of each voter, by version
	command int
	attempt uint32
	output  strings.Builder
}

func (h *testHost) ID() fleet.NodeID            { return h.Voters()[0] }
func (h *testHost) RPC() *rpc.Client            { return h.client }
func (h *testHost) File(name string) string     { return filepath.Join(h.dir, name) }
func (*testHost) Trust() *identity.Trust        { return &identity.Trust{K: 2} }
func (*testHost) Log(string) *slog.Logger       { return slog.New(slog.DiscardHandler) }
func (*testHost) CheckPeer(identity.Peer) error { return nil }
func (*testHost) Voters() []fleet.NodeID {
	return []fleet.NodeID{fleet.NodeIDOf(fleet.PublicKey{1}), fleet.NodeIDOf(fleet.PublicKey{2}), fleet.NodeIDOf(fleet.PublicKey{3})}
}

func newHost(t *testing.T) *testHost {
	t.Parallel()
	var net rpctest.Net
	h := &testHost{t: t, dir: t.TempDir(), answers: [3]map[string][]byte{{}, {}, {}}}
	h.client = net.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: h.ID()})
	h.part = New(h, inventory.New(nil, ""), filestore.New(h))
	for i, id := range h.Voters() {
		net.Serve(t, id, func(s *rpc.Server) {
			rpc.MethodPackage.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.PackageRequest) (*rpc.PackageResponse, error) {
				h.mu.Lock()
				defer h.mu.Unlock()
				return &rpc.PackageResponse{Content: h.answers[i][req.Version]}, nil
			})
		})
	}
	return h
}

// store adds a version. Each script logs its name and version, and then runs the text in bodies; "-" omits it.
func (h *testHost) store(version string, bodies map[string]string) (digest string) {
	files := map[string]string{}
	for _, name := range []string{install, uninstall, update} {
		files[name+".sh"] = ""
	}
	maps.Copy(files, bodies)
	maps.DeleteFunc(files, func(_, body string) bool { return body == "-" })
	for name, body := range files {
		files[name] = fmt.Sprintf("printf '%s-%s ' >>%s\n%s\n", strings.TrimSuffix(name, ".sh"), version, h.File("log"), body)
	}
	manifest, archive := distributortest.Build(version, files)
	file := fileset.File{SHA256: fleet.Sum(archive).String(), Size: int64(len(archive))}
	testcheck.NoError(h.t, h.part.files.Save(file, bytes.NewReader(archive)))
	p := distributor.Package{FileSet: fleet.FileSet{Manifest: file.SHA256}, Source: manifest, Sizes: map[string]int64{distributortest.Archive: file.Size}}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, answers := range h.answers {
		answers[version] = p.Encode()
	}
	return file.SHA256
}

// again runs the step of the last command.
func (h *testHost) again(ctx context.Context, in inputs) runcmd.Outcome {
	all := inputs{"name": "agent", "action": "Install"}
	maps.Copy(all, in)
	dir, err := os.OpenRoot(h.dir)
	testcheck.NoError(h.t, err)
	defer dir.Close()
	return plugin{h.part}.Run(ctx, &runcmd.Task{
		Command: fleet.CommandID(fmt.Sprint(h.command)), Attempt: h.attempt, Step: &document.Step{Action: document.ActionConfigurePackage, Inputs: all},
		Account: process.Account{Own: true}, Env: []string{"PATH=/usr/bin:/bin"}, Dir: dir, DirPath: h.dir, Stdout: &h.output, Stderr: io.Discard,
		Start: func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			spec.Kept = ""
			return process.Run(ctx, spec)
		},
	})
}

// expect runs a new command, and compares its reason, the scripts that ran, and the inventory.
func (h *testHost) expect(in inputs, reason, scripts, installed string) runcmd.Outcome {
	h.t.Helper()
	h.command++
	return h.check(h.again(h.t.Context(), in), reason, scripts, installed)
}

func (h *testHost) check(o runcmd.Outcome, reason, scripts, installed string) runcmd.Outcome {
	h.t.Helper()
	log, _ := os.ReadFile(h.File("log"))
	os.Remove(h.File("log"))
	content, err := h.part.Collect(h.t.Context())
	testcheck.NoError(h.t, err)
	var rows string
	for _, row := range content.Rows {
		rows += strings.TrimSpace(row[2] + " " + row[5])
	}
	if (o.State == fleet.Success) != (reason == "") || !strings.Contains(o.Reason, reason) || strings.TrimSpace(string(log)) != scripts || rows != installed {
		h.t.Fatalf("got %s %q, ran %q, has %q\nwant %q, %q, %q", o.State, o.Reason, log, rows, reason, scripts, installed)
	}
	return o
}

func TestInstallUpdateUninstall(t *testing.T) {
	h := newHost(t)
	h.store("1", map[string]string{"install.sh": `[ "$SSM_A$SSM_B" = 'a "b"8' ] && [ -f sub/data ]`, `sub\data`: ""})
	h.store("2", map[string]string{"validate.sh": ""})
	third := h.store("3", nil)
	h.store("4", map[string]string{"update.sh": "-", "uninstall.sh": "-"})
	h.expect(inputs{"action": "Uninstall"}, "", "", "")
	h.expect(inputs{"version": "1", "installationType": inPlace, "additionalArguments": `{"SSM_A": "a \"b\"", "SSM_B": 8}`}, "", "install-1", "1 installed")
	h.expect(inputs{"version": "1", "name": "arn:aws:ssm:us-east-1:123456789012:document/agent"}, "", "", "1 installed")
	h.expect(inputs{"version": "2"}, "", "uninstall-1 install-2 validate-2", "2 installed")
	h.expect(inputs{"version": "3", "installationType": inPlace}, "", "update-3", "3 installed")
	h.expect(inputs{"version": "4", "installationType": inPlace}, "agent 4 has no update.sh", "", "3 installed")
	if left, _ := os.ReadDir(h.part.dir("agent")); len(left) != 2 || left[0].Name() != third {
		t.Errorf("the host keeps %v", left)
	}
	h.expect(inputs{"version": "4"}, "", "uninstall-3 install-4", "4 installed")
	h.expect(inputs{"action": "Uninstall"}, "agent 4 has no uninstall.sh", "", "4 installed")
	h.expect(inputs{"version": "3"}, "", "install-3", "3 installed")
	h.expect(inputs{"action": "Uninstall", "version": "2"}, "", "", "3 installed")
	h.expect(inputs{"action": "Uninstall"}, "", "uninstall-3", "")
	if left, _ := os.ReadDir(h.File(DirName)); len(left) != 0 {
		t.Errorf("the host keeps %v", left)
	}
}

func TestFailingScripts(t *testing.T) {
	h := newHost(t)
	h.store("good", map[string]string{"install.sh": `! rm ` + h.File("break"), "uninstall.sh": `[ -z "$SSM_STAY" ]`})
	h.store("bad", map[string]string{"install.sh": "exit 168", "update.sh": "exit 7", "uninstall.sh": "exit 1"})
	h.store("invalid", map[string]string{"validate.sh": "exit 1"})
	if o := h.expect(inputs{"version": "bad"}, "exit code 168; the package is incomplete", "install-bad", "incomplete"); o.EndsDocument() {
		t.Errorf("the code %d makes the step a success", o.Code)
	}
	h.expect(inputs{"version": "good"}, "", "uninstall-bad install-good", "good installed")
	h.expect(inputs{"version": "bad"}, "rolled back to good", "uninstall-good install-bad uninstall-bad install-good", "good installed")
	h.expect(inputs{"version": "bad", "installationType": inPlace}, "update.sh of agent bad: exit code 7; rolled back", "update-bad uninstall-bad install-good", "good installed")
	h.expect(inputs{"version": "invalid"}, "rolled back", "uninstall-good install-invalid validate-invalid uninstall-invalid install-good", "good installed")
	h.expect(inputs{"version": "bad", "additionalArguments": inputs{"SSM_STAY": "1"}}, "uninstall.sh of agent good", "uninstall-good install-good", "good installed")
	testcheck.NoError(t, os.WriteFile(h.File("break"), nil, 0o600))
	h.expect(inputs{"version": "bad"}, "the rollback failed too", "uninstall-good install-bad uninstall-bad install-good", "incomplete")
	h.expect(inputs{"version": "good"}, "", "install-good", "good installed")
	h.expect(inputs{"action": "Uninstall", "additionalArguments": inputs{"SSM_STAY": "1"}}, "the package is incomplete", "uninstall-good", "incomplete")
	h.expect(inputs{"action": "Uninstall"}, "", "uninstall-good", "")
}

func TestTheEarlierVersionKeepsItsArguments(t *testing.T) {
	h := newHost(t)
	port := `printf '%s ' "$SSM_PORT" >>` + h.File("log")
	h.store("1", map[string]string{"install.sh": port, "validate.sh": port, "uninstall.sh": port})
	h.store("2", map[string]string{"install.sh": "exit 3", "uninstall.sh": port})
	h.expect(inputs{"version": "1", "additionalArguments": inputs{"SSM_PORT": "80"}}, "", "install-1 80 validate-1 80", "1 installed")
	for range 2 {
		h.expect(inputs{"version": "2", "additionalArguments": inputs{"SSM_PORT": "81"}}, "rolled back", "uninstall-1 80 install-2 uninstall-2 81 install-1 80 validate-1 80", "1 installed")
	}
	h.expect(inputs{"action": "Uninstall"}, "", "uninstall-1 80", "")
}

func TestScheduledRunsKeepTheWorkingVersion(t *testing.T) {
	const rolledBack = "uninstall-1 install-2 uninstall-2 install-1"
	h := newHost(t)
	h.attempt = math.MaxUint32
	h.store("1", nil)
	h.store("2", map[string]string{"install.sh": `[ "$SSM_FIX" ]`})
	h.expect(inputs{"version": "1"}, "", "install-1", "1 installed")
	h.expect(inputs{"version": "2"}, "rolled back", rolledBack, "1 installed")
	h.expect(inputs{"version": "2"}, "exit code 1; 1 stays installed", "", "1 installed")
	h.attempt = 0
	h.expect(inputs{"version": "2"}, "rolled back", rolledBack, "1 installed")
	h.attempt = math.MaxUint32
	h.expect(inputs{"version": "2", "additionalArguments": inputs{"SSM_FIX": "1"}}, "", "uninstall-1 install-2", "2 installed")
	h.store("2", nil)
	h.expect(inputs{"version": "2"}, "stored again", "", "2 installed")
	h.attempt = 0
	h.expect(inputs{"version": "2"}, "", "uninstall-2 install-2", "2 installed")
}

func TestInterruptionAndReboot(t *testing.T) {
	h := newHost(t)
	h.store("1", nil)
	h.store("2", map[string]string{"install.sh": "[ -e started ] && exit 0; touch started " + h.File("started") + "; sleep 60"})
	h.store("3", map[string]string{"install.sh": "[ -e rebooted ] && exit 0; touch rebooted; exit 194"})
	h.expect(inputs{"version": "1"}, "", "install-1", "1 installed")
	ctx, stop := context.WithCancel(t.Context())
	go func() {
		for _, err := os.Stat(h.File("started")); err != nil && ctx.Err() == nil; _, err = os.Stat(h.File("started")) {
			time.Sleep(10 * time.Millisecond)
		}
		stop()
	}()
	h.check(h.again(ctx, inputs{"version": "2"}), "the agent was stopped", "uninstall-1 install-2", "incomplete")
	h.part = New(h, inventory.New(nil, ""), filestore.New(h))
	h.expect(inputs{"version": "1"}, "", "uninstall-2 install-1", "1 installed")

	if o := h.expect(inputs{"version": "3"}, "exit code 194", "uninstall-1 install-3", "incomplete"); !o.AsksForReboot() {
		t.Errorf("got %+v", o)
	}
	h.check(h.again(t.Context(), inputs{"version": "3"}), "", "install-3", "3 installed")
}

func TestTimeoutRollsBack(t *testing.T) {
	testcheck.Long(t)
	h := newHost(t)
	h.store("1", nil)
	h.store("2", map[string]string{"install.sh": "sleep 60"})
	h.expect(inputs{"version": "1"}, "", "install-1", "1 installed")
	if o := h.expect(inputs{"version": "2", "timeoutSeconds": "5"}, "rolled back to 1", "uninstall-1 install-2 uninstall-2 install-1", "1 installed"); o.State != fleet.ExecutionTimedOut {
		t.Errorf("got %+v", o)
	}
}

func TestOneVoterCannotChooseTheArchive(t *testing.T) {
	h := newHost(t)
	h.store("other", nil)
	digest := h.store("1", nil)
	h.answers[0]["1"] = h.answers[0]["other"]
	for range 5 { // voters are asked in random order
		h.expect(inputs{"version": "1"}, "", "install-1", "1 installed")
		h.expect(inputs{"action": "Uninstall"}, "", "uninstall-1", "")
	}
	_, other := distributortest.Build("1", map[string]string{"install.sh": "echo other >" + h.File("log")})
	testcheck.NoError(t, os.WriteFile(filepath.Join(h.File(filestore.DirName), digest), other, 0o600))
	h.expect(inputs{"version": "1"}, "cannot install all.zip", "", "")
}

func TestBadInputs(t *testing.T) {
	h := newHost(t)
	h.store("1", map[string]string{"../outside": ""})
	h.store("2", map[string]string{"install.sh": "-", "folder/install.sh": ""})
	h.store("3", nil)
	for _, answers := range h.answers {
		p, _ := distributor.Parse(answers["3"])
		p.Source = bytes.Replace(p.Source, []byte(distributor.Any), []byte("windows"), 1)
		answers["3"] = p.Encode()
	}
	for reason, in := range map[string]inputs{
		"outside the archive's folder": {"version": "1"},
		"zip the folder's content":     {"version": "2"},
		"no archive for this host":     {"version": "3"},
		"invalid package name":         {"name": "../x"},
		"must be Install or Uninstall": {"action": "Remove"},
		`has no input "release"`:       {"release": "1"},
		`the name "PATH"`:              {"additionalArguments": inputs{"PATH": "/tmp"}},
		`the name "SSM_COMMAND_ID"`:    {"additionalArguments": inputs{"SSM_COMMAND_ID": "1"}},
		"must be a map":                {"additionalArguments": "SSM_A=1"},
		"cannot refer to a secret":     {"additionalArguments": `{"SSM_A": "\u007b{fleet-secret:/key:1}}"}`},
	} {
		h.expect(in, reason, "", "")
	}
}

func TestUnpackRejects(t *testing.T) {
	link := zip.FileHeader{Name: "link"}
	link.SetMode(fs.ModeSymlink)
	for reason, header := range map[string]zip.FileHeader{
		"is a link": link, "outside": {Name: "/etc/x"}, "exists": {Name: "./install.sh"},
		"exceeds 20 GiB": {Name: "large", UncompressedSize64: 1 << 63}, "not a valid zip": {Name: "larger", UncompressedSize64: 1, CompressedSize64: 4},
	} {
		var b bytes.Buffer
		z, path := zip.NewWriter(&b), filepath.Join(t.TempDir(), "a.zip")
		z.Create("install.sh")
		w, _ := z.CreateRaw(&header)
		w.Write([]byte("data")[:header.CompressedSize64])
		z.Close()
		testcheck.NoError(t, os.WriteFile(path, b.Bytes(), 0o600))
		if err := unpack(t.Context(), path, path+".new"); !strings.Contains(fmt.Sprint(err), reason) {
			t.Errorf("got %v, want %q", err, reason)
		}
	}
}

func TestPlatformOf(t *testing.T) {
	for want, c := range map[string][4]string{
		"redhat/9.4/x86_64": {"rhel", "9.4", "linux", "amd64"}, "debian/12/arm64": {"debian", "12.11", "linux", "arm64"}, "ubuntu/24.04/x86_64": {"ubuntu", "24.04", "linux", "amd64"},
		"windows/10.0.20348/x86_64": {"windows", "10.0.20348", "windows", "amd64"}, "mac_os_x/15.1/arm64": {"macos", "15.1", "darwin", "arm64"},
	} {
		if got := platformOf(inventoryspec.Instance{PlatformId: c[0], PlatformVersion: c[1]}, c[2], c[3]); got.String() != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
