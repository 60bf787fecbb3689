package sim

// This file reads and edits the files in a host's data directory.

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/enrollment"
)

// Files lists a host's files, and fails the test for one that has no rule for its repair.
func (f *Fleet) Files(name string) (files []string) {
	f.T.Helper()
	_, withoutRule, err := enrollment.Contents(f.DataDir(name))
	f.must(err, "classify the files of "+name)
	if len(withoutRule) > 0 {
		f.T.Errorf("%s has the files %v, want a rule for each in node/cluster/enrollment/filerules.go", name, withoutRule)
	}

	err = fs.WalkDir(os.DirFS(f.DataDir(name)), ".", func(file string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			files = append(files, file)
		}
		return err
	})
	f.must(err, "list the files of "+name)
	return files
}

// AuditLines returns the lines in a host's audit files.
func (f *Fleet) AuditLines(name string) (text []byte) {
	trail := audit.Open(filepath.Join(f.DataDir(name), audit.Dir))
	for _, segment := range trail.Segments() {
		_, lines, _ := trail.File(segment) // the caller notices missing lines
		text = append(text, lines...)
	}
	return text
}

// EditMachine edits a host's record of the machine that it runs on.
func (f *Fleet) EditMachine(name string, edit func(*enrollment.Machine)) {
	f.T.Helper()
	dir, _, err := enrollment.OpenDir(f.DataDir(name))
	f.must(err, "open the data directory of "+name)

	machine := dir.Machine()
	edit(&machine)
	text, err := json.Marshal(machine)
	f.must(err, "encode the machine record of "+name)
	f.must(os.WriteFile(dir.File(enrollment.MachineFile), text, 0o600), "write the machine record of "+name)
}

// MovedToAnotherMachine is an edit for EditMachine. The lab tests cover detection with real machine IDs.
func MovedToAnotherMachine(m *enrollment.Machine) {
	m.Changed = time.Now().Unix()
	m.Original = m.Address
}
