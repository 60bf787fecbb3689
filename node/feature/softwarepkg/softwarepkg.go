// Package softwarepkg installs and removes the software packages of SSM Distributor (aws:configurePackage).
//
//   - A package runs scripts as root, so a host accepts its definition only from k voters, and
//     verifies the archive against it (voters.go, archive.go).
//   - A change is a list of scripts (plan.go). The host saves its progress before each one, so the
//     step continues after a reboot or an agent restart (apply.go).
//   - A failed change is rolled back, and the host does not repeat it on its own schedule.
//   - From the first script until the last has succeeded, no version counts as installed.
package softwarepkg

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/inventoryspec"
)

// DirName is the folder in the data directory. It has a folder for each package, with stateFile and
// the unpacked archives, which are named by their SHA-256.
const DirName = "packages"

const (
	stateFile   = "state.json"
	stateFormat = 1
)

// maxState has room for the largest arguments that a command can carry, as JSON escapes.
const maxState = 16 << 20

// version is a version of a package for this host.
type version struct {
	Version, Publisher, Architecture string
	SHA256                           string // of the archive
}

func (v *version) is(other *version) bool {
	return v != nil && other != nil && v.Version == other.Version && v.SHA256 == other.SHA256
}

// record is the state of a package on this host.
type record struct {
	Format int
	Name   string

	Good      *version  // the last version whose installation succeeded
	Since     time.Time // when it did
	Arguments []string  // with which it did
	Partial   *version  // if set, a script of this version has run since, and Good is not installed
	Change    *change   // unfinished
	Rejected  *rejected // the last change since then that was rolled back

	Digests map[string]string `json:",omitempty"` // of the scripts of Good, by file name

	dir string
}

// rejected is an installation that failed. Repeating it would interrupt the working version again.
type rejected struct {
	Attempt string // see order.attemptDigest
	Failure string
}

// installed returns the version that is completely installed, or nil.
func (r *record) installed() *version {
	if r.Partial != nil {
		return nil
	}
	return r.Good
}

// present returns the version that may have files on the host, or nil.
func (r *record) present() *version { return cmp.Or(r.Partial, r.Good) }

func (r *record) folder(v *version) string { return filepath.Join(r.dir, v.SHA256) }

func load(dir string) (*record, error) {
	r := &record{dir: dir}
	path := filepath.Join(dir, stateFile)
	b, err := bounded.ReadFile(path, maxState)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return r, err
	}

	if err := json.Unmarshal(b, r); err != nil || r.Format != stateFormat {
		return r, fmt.Errorf("%s is damaged or from a newer release: remove it, and install the package again", path)
	}
	return r, nil
}

func (r *record) save() error {
	r.Format = stateFormat
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return private.Replace(filepath.Join(r.dir, stateFile), b, 0o600)
}

// prune removes the files that no version in the record needs.
func (r *record) prune() error {
	if r.present() == nil {
		return rmtree.All(r.dir)
	}

	entries, err := os.ReadDir(r.dir)
	for _, e := range entries {
		needs := func(v *version) bool { return v != nil && v.SHA256 == e.Name() }
		if e.Name() != stateFile && !needs(r.Good) && !needs(r.Partial) {
			err = errors.Join(err, rmtree.All(filepath.Join(r.dir, e.Name())))
		}
	}
	return err
}

// Part manages the packages of a host.
type Part struct {
	host      filestore.Host
	inventory *inventory.Inventory
	files     *filestore.Store

	turn chan struct{} // held during a step, because installers often lock the system's package manager
}

// New returns the Part for h.
func New(h filestore.Host, i *inventory.Inventory, files *filestore.Store) *Part {
	p := &Part{host: h, inventory: i, files: files, turn: make(chan struct{}, 1)}
	i.Add(p)
	return p
}

// Run does nothing: installations are steps.
func (p *Part) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Plugins returns the action that installs and uninstalls.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{document.ActionConfigurePackage: plugin{p}}
}

// dir uses a digest, because some file systems ignore letter case or reserve names.
func (p *Part) dir(name string) string {
	return filepath.Join(p.host.File(DirName), fleet.Sum([]byte(name)).String()[:16])
}

// Type implements inventory.Collector.
func (p *Part) Type() string { return inventoryspec.ComponentType }

// Collect implements inventory.Collector.
func (p *Part) Collect(context.Context) (inventoryspec.Content, error) {
	entries, err := os.ReadDir(p.host.File(DirName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return inventoryspec.Content{}, err
	}

	var rows []inventoryspec.Component
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		r, err := load(filepath.Join(p.host.File(DirName), e.Name()))
		if err != nil {
			return inventoryspec.Content{}, err
		}

		if v := r.installed(); v != nil {
			rows = append(rows, inventoryspec.Component{
				Name:          r.Name,
				Publisher:     v.Publisher,
				Version:       v.Version,
				InstalledTime: r.Since,
				Architecture:  v.Architecture,
				Status:        "installed",
			})
		} else if r.Partial != nil {
			rows = append(rows, inventoryspec.Component{Name: r.Name, Status: "incomplete"})
		}
	}
	return inventoryspec.Rows(rows), nil
}
