package statemanager

// The directory "associations" holds the list, a file for each of its jobs, and a record and
// its marker for each association.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
)

const (
	dirName      = "associations"
	listFile     = "list"
	jobPrefix    = "job-"
	recordPrefix = "runs-"
	recordFormat = 1
	maxRecord    = 256 << 10
)

type files struct{ dir string }

func jobFile(d fleet.Digest) string { return jobPrefix + d.String() }

// recordFile hashes the name, because file systems can ignore case.
func recordFile(name string) string { return recordPrefix + fleet.Sum([]byte(name)).String()[:32] }

func (f files) write(name string, b []byte) error {
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	return private.Replace(filepath.Join(f.dir, name), b, 0o600)
}

func (f files) read(name string) ([]byte, error) { return os.ReadFile(filepath.Join(f.dir, name)) }

// job reads a job and verifies its digest.
func (f files) job(d fleet.Digest) (*association.Job, error) {
	b, err := f.read(jobFile(d))
	if err != nil {
		return nil, err
	}
	if fleet.Sum(b) != d {
		return nil, fleet.Errorf(fleet.Corrupt, "%s is corrupt", jobFile(d))
	}
	return association.ParseJob(b)
}

func parseRecord(b []byte) (*record, error) {
	if len(b) > maxRecord {
		return nil, fmt.Errorf("%d bytes exceed the limit of %d", len(b), maxRecord)
	}
	r := new(record)
	if err := wire.Unmarshal(b, r); err != nil {
		return nil, err
	}
	if r.Format != recordFormat {
		return nil, fmt.Errorf("the run record has format %d; this release supports format %d", r.Format, recordFormat)
	}
	return r, nil
}

// load returns what can be read, even with an error. It discards the files of another identity.
func (f files) load(id fleet.ID, node fleet.NodeID) (*association.List, map[string]*record, error) {
	list := &association.List{}
	records := map[string]*record{}
	entries, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return list, records, nil
	}

	for _, e := range entries {
		switch name := e.Name(); {
		case name == listFile:
			stored, readErr := f.readList()
			if readErr != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", name, readErr))
				continue
			}
			if stored.Fleet != id || stored.Node != node {
				return &association.List{}, map[string]*record{}, f.remove()
			}
			list = stored

		case strings.HasPrefix(name, recordPrefix):
			r, readErr := f.readRecord(name)
			if readErr != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", name, readErr))
				continue
			}
			if recordFile(r.Name) == name { // not a temporary file
				records[r.Name] = r
			}
		}
	}
	return list, records, err
}

func (f files) readList() (*association.List, error) {
	b, err := f.read(listFile)
	if err != nil {
		return nil, err
	}
	return association.ParseList(b)
}

func (f files) readRecord(file string) (*record, error) {
	b, err := f.read(file)
	if err != nil {
		return nil, err
	}
	return parseRecord(b)
}

// prune removes fleet's files, except the list, the host's own record, hooks and those named. A
// marker stays with its record, and otherwise goes first, because its name sorts first.
func (f files) prune(keep []string) error {
	entries, err := os.ReadDir(f.dir)
	for _, e := range entries {
		owner := strings.Replace(e.Name(), markerPrefix, recordPrefix, 1)
		needed := e.Name() == listFile || e.Name() == policyFile || e.Name() == ownFile || slices.Contains(keep, owner)
		isHook := slices.Contains([]string{".sh", ".ps1"}, filepath.Ext(e.Name())) // it may be about to run
		if !needed && !isHook && enrollment.Owns(dirName+"/"+e.Name()) {
			err = errors.Join(err, os.Remove(filepath.Join(f.dir, e.Name())))
		}
	}
	return err
}

func (f files) remove() error { return enrollment.RemoveOwn(filepath.Dir(f.dir), dirName) }
