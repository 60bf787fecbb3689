package api

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/fileset"
)

var emptyManifest = fileset.NewManifest(nil).Encode()

// storeHost implements the methods that the API's calls use.
type storeHost struct {
	filestore.Host
	filestore.Voter
	cfg *Config
	dir string
}

func (h storeHost) ID() fleet.NodeID        { return h.cfg.Self }
func (h storeHost) RPC() *rpc.Client        { return h.cfg.RPC }
func (h storeHost) File(name string) string { return filepath.Join(h.dir, name) }

// addStoredFiles makes the voter a store of emptyManifest.
func addStoredFiles(t testing.TB, cfg *Config) {
	h := storeHost{cfg: cfg, dir: t.TempDir()}
	cfg.Files, cfg.Stores = filestore.New(h), filestore.NewRegistry(h, time.Hour)
	_, err := cfg.Files.Keep(fileset.NewManifest(nil))
	testcheck.NoError(t, err)
}

func TestStoredFilesRequireReadHosts(t *testing.T) {
	w, req := newAuditedTeams(t), object{"Type": fleet.SnapshotType, "Name": "dec"}
	if _, answer, _ := w.web.probe("GetManifest", req); answer != string(emptyManifest) {
		t.Errorf("the web team gets %s", answer)
	}
	w.putRole("parameters", fleet.AccessRule{Paths: []string{"/web"}, Operations: []string{"DefineParameter"}})
	outsider := w.addOperator("pat", "parameters")
	for operation, req := range map[string]object{"GetManifest": req, "DescribeStores": {"Type": fleet.SnapshotType}} {
		if status, answer, _ := outsider.probe(operation, req); status != http.StatusForbidden {
			t.Errorf("%s without ReadHosts: %d %s", operation, status, answer)
		}
	}
}

// CreateBackup gives access to the stored files that belong in a backup, and to no others.
func TestBackupServesOnlyItsFiles(t *testing.T) {
	w := newAuditedTeams(t)
	manifest := fleet.Sum(emptyManifest).String()
	wantStatus := func(when string, who *fixture, file string, want int) {
		t.Helper()
		if status, answer, _ := who.probe("CreateBackup", object{"Manifest": manifest, "File": file}); status != want {
			t.Errorf("%s: got %d %s, want %d", when, status, answer, want)
		}
	}

	wantStatus("a snapshot's file", w.fixture, manifest, http.StatusNotFound)

	w.define(fleet.HardeningContentType, "ssg.xml", []byte(`{"Manifest":"`+manifest+`"}`))
	wantStatus("hardening content", w.fixture, manifest, http.StatusOK)
	wantStatus("without the permission", w.web, manifest, http.StatusForbidden)

	unlisted := object{"Manifest": manifest, "File": fleet.Sum([]byte("unlisted")).String()}
	if _, answer, _ := w.probe("CreateBackup", unlisted); !strings.Contains(answer, "has no such file") {
		t.Errorf("a file that is not in the manifest: got %s, want it rejected without asking the stores", answer)
	}
}
