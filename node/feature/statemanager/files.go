package statemanager

// A host keeps its associations on disk, so that it can run them without the voters. The directory
// "associations" holds:
//
//	list        the associations that are assigned to the host
//	job-DIGEST  a job in the list: a document and its parameters
//	runs-HASH   the record of one association's runs
//	ran-HASH    an empty marker, which reveals the loss of that record (see forgotten.go)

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

// prune removes the jobs and records that are not named in keep, and fleet's other unneeded files.
// It continues after an error.
//
// A marker without its record would look like a lost record. ReadDir sorts by name, so a marker is
// removed before its record.
func (f files) prune(keep []string) error {
	entries, err := os.ReadDir(f.dir)
	for _, e := range entries {
		if isPrunable(e.Name(), keep) {
			removeErr := os.Remove(filepath.Join(f.dir, e.Name()))
			err = errors.Join(err, removeErr)
		}
	}
	return err
}

func isPrunable(name string, keep []string) bool {
	if name == listFile || name == policyFile || name == ownFile {
		return false
	}
	if ext := filepath.Ext(name); ext == ".sh" || ext == ".ps1" {
		return false // the script of a hook, which may be about to run
	}

	// keep does not list markers, so look up a marker under the name of its record.
	listedAs := strings.Replace(name, markerPrefix, recordPrefix, 1)
	if slices.Contains(keep, listedAs) {
		return false
	}
	return enrollment.Owns(dirName + "/" + name)
}

func (f files) remove() error { return enrollment.RemoveOwn(filepath.Dir(f.dir), dirName) }
