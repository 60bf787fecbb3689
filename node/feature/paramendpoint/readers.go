package paramendpoint

// "fleet param exec" reads parameters once, and then becomes the program, with the same PID. That
// program keeps its values until it is restarted. This file remembers what each process has read, so
// that the host can name those that still have an old value.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/spec/verdict"
	"fleet/node/spec/warning"
	"fleet/node/system/process"
)

const (
	readersFile    = "parameter-readers.json"
	readersVersion = 1

	// Reads beyond these limits are served, but not remembered.
	maxReaders        = 1000
	maxReadsPerReader = 1000
	maxReadersFile    = 256 << 20 // bytes; more than the limits above can fill
)

// readerTable has the versions that each process has last read, by reference.
type readerTable struct {
	mu      sync.Mutex // guards the rest
	reads   map[process.Identity]map[string]verdict.Read
	unsaved bool
}

// storedReaders is the content of readersFile. Programs outlive the agent, so the table must too.
type storedReaders struct {
	Version int            `json:"version"`
	Readers []storedReader `json:"readers"`
}

type storedReader struct {
	Process process.Identity `json:"process"`
	Reads   []verdict.Read   `json:"reads"`
}

// note records what a process has read. It returns false if the table has no room for all of it.
func (t *readerTable) note(reader process.Identity, reads []verdict.Read) (complete bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.reads[reader] == nil {
		if len(t.reads) >= maxReaders {
			t.pruneLocked()
		}
		if len(t.reads) >= maxReaders {
			return false
		}
		t.reads[reader] = map[string]verdict.Read{}
	}

	t.unsaved = true
	known := t.reads[reader]
	for _, read := range reads {
		if _, replaces := known[read.Reference]; !replaces && len(known) >= maxReadsPerReader {
			return false
		}
		known[read.Reference] = read
	}
	return true
}

// pruneLocked forgets the processes that have exited.
func (t *readerTable) pruneLocked() {
	for reader := range t.reads {
		if !reader.Alive() {
			delete(t.reads, reader)
			t.unsaved = true
		}
	}
}

func (t *readerTable) isEmpty() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.reads) == 0
}

// save writes the processes that are still running, if they have changed.
func (t *readerTable) save(path string) error {
	stored, changed := t.takeChanges()
	if !changed {
		return nil
	}

	err := stored.write(path)
	if err != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.unsaved = true
	}
	return err
}

// takeChanges returns a copy of the table, so that heartbeats, which need its warnings, do not wait for the disk.
func (t *readerTable) takeChanges() (stored storedReaders, changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.pruneLocked()
	if !t.unsaved {
		return stored, false
	}
	t.unsaved = false

	stored.Version = readersVersion
	for reader, reads := range t.reads {
		stored.Readers = append(stored.Readers, storedReader{reader, slices.Collect(maps.Values(reads))})
	}
	return stored, true
}

func (s storedReaders) write(path string) error {
	if len(s.Readers) == 0 {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}

	content, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return private.Replace(path, content, 0o600)
}

// load adds the processes that an earlier agent has saved.
func (t *readerTable) load(path string) error {
	content, err := bounded.ReadFile(path, maxReadersFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	var stored storedReaders
	if err := json.Unmarshal(content, &stored); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if stored.Version != readersVersion {
		return fmt.Errorf("%s has version %d; this release supports version %d", path, stored.Version, readersVersion)
	}

	for _, reader := range stored.Readers {
		t.note(reader.Process, reader.Reads)
	}
	return nil
}

// outdated describes the running processes that have read another version than the cache now has.
func (t *readerTable) outdated(cache *cacheEntry) (programs []string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for reader, reads := range t.reads {
		var changed []string
		for reference, read := range reads {
			name, selector := fleet.CutSelector(reference)
			current := selectVersion(cache.find(name), selector)

			// If the parameter or its grant was removed, there is no new value that a restart could bring.
			if current != nil && verdict.ReadOf(current, selector) != read {
				changed = append(changed, reference)
			}
		}

		if len(changed) > 0 && reader.Alive() {
			slices.Sort(changed)
			programs = append(programs, fmt.Sprintf("%s (PID %d) has %s", reader.Name(), reader.PID, fleet.FewOf(changed)))
		}
	}
	slices.Sort(programs)
	return programs
}

// noteReads records what a caller has received. Only those on the Unix socket have a known PID.
func (e *Endpoint) noteReads(who caller, reads []verdict.Read) {
	if who.pid == 0 || len(reads) == 0 {
		return
	}

	reader := process.Identify(who.pid)
	if !e.readers.note(reader, reads) {
		e.log().Warn("too many parameter reads to check this process for old values", "pid", who.pid)
	}

	// The scripts of a command or an association inherit this variable.
	if command := reader.Getenv("FLEET_COMMAND_ID"); command != "" && e.OnCommandRead != nil {
		for _, read := range reads {
			e.OnCommandRead(fleet.CommandID(command), read)
		}
	}
}

func (e *Endpoint) saveReaders() {
	if err := e.readers.save(e.host.File(readersFile)); err != nil {
		e.log().Warn("failed to save which programs have read parameters", "err", err)
	}
}

// outdatedWarnings names the programs that have an old value.
func (e *Endpoint) outdatedWarnings() []fleet.Warning {
	cache := e.cache.last()
	if cache == nil {
		return nil
	}
	programs := e.readers.outdated(cache)
	if len(programs) == 0 {
		return nil
	}

	const maxNamed = 10
	if more := len(programs) - maxNamed; more > 0 {
		programs = append(programs[:maxNamed], fmt.Sprintf("and %d more", more))
	}
	return []fleet.Warning{warning.ParametersOutdated.With(strings.Join(programs, "; "))}
}
