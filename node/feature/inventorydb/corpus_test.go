package inventorydb

import (
	"archive/zip"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// corpusHost is a voter whose fleet has the same two hosts in every run.
func corpusHost(t *testing.T) *quorumHost {
	h := newQuorumHost(t)
	tx := h.store.Write()
	for i, name := range []string{"web1", "db1"} {
		key := identity.KeyFromSeed([32]byte{byte(i + 1)})
		h.keys[name] = key
		tx.PutNode(&fleet.Node{ID: fleet.NodeIDOf(key.Public()), Name: name, Key: key.Public()})
	}
	tx.Commit()
	return h
}

// writeCorpus stores three days of reports, from 2026-12-20 on: web1 upgrades
// openssl every day and db1 never does.
func writeCorpus(t *testing.T, dir string) {
	h := corpusHost(t)
	f, stop := h.start(t)
	for _, upgraded := range []string{"3.0.9", "3.0.13", "3.0.17"} {
		for _, host := range [][2]string{{"web1", upgraded}, {"db1", "3.0.9"}} {
			name, version := host[0], host[1]
			state, missing := "Missing", 1
			if version == "3.0.17" {
				state, missing = "Installed", 0
			}
			list, packed := h.report(t, name, map[string]inventoryspec.Content{
				"AWS:Application": inventoryspec.Rows([]inventoryspec.Application{
					{Name: "bash", Version: "5.2", Release: "1", FullVersion: "5.2-1", Manager: "dpkg"},
					{Name: "openssl", Version: version, Release: "1", FullVersion: version + "-1", Manager: "dpkg"},
				}),
				"AWS:PatchCompliance": inventoryspec.Rows([]inventoryspec.Patch{
					{Title: "openssl.amd64", KBId: "openssl.amd64:3.0.17-1", Version: version + "-1", Classification: "Security", State: state},
				}),
				"AWS:PatchSummary": inventoryspec.Rows([]inventoryspec.PatchSummary{
					{BaselineId: "web:3", OperationType: "Scan", OperationStartTime: h.now, OperationEndTime: h.now, MissingCount: inventoryspec.N(missing)},
				}),
			})
			testcheck.NoError(t, f.Take(t.Context(), list, packed))
		}
		h.now = h.now.Add(24 * time.Hour)
	}
	stop()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	testcheck.NoError(t, errors.Join(z.AddFS(os.DirFS(h.File("facts"))), z.Close(), os.WriteFile(filepath.Join(dir, "facts.zip"), b.Bytes(), 0o644)))
}

// The reports, the index and its daily copy of every release open with all rows.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		writeCorpus(t, dir)
	}
	files, _ := filepath.Glob("testdata/corpus/*/facts.zip")
	if len(files) == 0 {
		t.Fatal("no corpus")
	}
	for _, file := range files {
		for source, others := range map[string]string{"index": "index-*.db", "copy": "index.db", "reports": "index*.db"} {
			t.Run(filepath.Base(filepath.Dir(file))+"/"+source, func(t *testing.T) {
				h := corpusHost(t)
				h.now = h.now.Add(48 * time.Hour)
				z, err := zip.OpenReader(file)
				testcheck.NoError(t, err)
				testcheck.NoError(t, errors.Join(os.CopyFS(h.File("facts"), z), z.Close()))
				lost, _ := filepath.Glob(h.File("facts/" + others))
				if len(lost) == 0 {
					t.Fatalf("the corpus has no %s", others)
				}
				for _, name := range lost {
					testcheck.NoError(t, os.Remove(name))
				}
				f, _ := h.start(t)
				const (
					packages = "SELECT node, name, FullVersion FROM application ORDER BY 1, 2"
					constant = "db1 bash 5.2-1; db1 openssl 3.0.9-1; web1 bash 5.2-1; web1 openssl "
					patches  = "SELECT node, Title, State FROM patch ORDER BY 1"
					summary  = "SELECT node, BaselineId, MissingCount, date(OperationEndTime) FROM patch_summary ORDER BY 1"
				)
				h.want(t, f, packages, "", constant+"3.0.17-1")
				h.want(t, f, "SELECT node FROM application WHERE name = 'openssl' AND version < '3.0.13'", "", "db1")
				// The stored scans name no Product, so their hosts are unknown.
				h.want(t, f, patches, "", "db1 openssl.amd64 Missing; web1 openssl.amd64 Installed ?db1 ?web1")
				h.want(t, f, summary, "", "db1 web:3 1 2026-12-22; web1 web:3 0 2026-12-22 ?db1 ?web1")
				if source == "reports" {
					return // the reports alone hold no history
				}
				h.want(t, f, packages, "2026-12-20", constant+"3.0.9-1")
				h.want(t, f, packages, "2026-12-21", constant+"3.0.13-1")
				h.want(t, f, patches, "2026-12-21", "db1 openssl.amd64 Missing; web1 openssl.amd64 Missing ?db1 ?web1")
				h.want(t, f, summary, "2026-12-20", "db1 web:3 1 2026-12-20; web1 web:3 1 2026-12-20 ?db1 ?web1")
			})
		}
	}
}
