package statemanager

// A host can lose its list: a power cut can damage the file, and adopt deletes it if the disk is
// full. Associations then wait for the voters, but emergency sessions do not, and would go
// unrecorded. So the recording policies have a second file. It is written only when they change,
// which makes it unlikely that one power cut damages both.

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/spec/association"
)

// policyFile is a list that has only the recording policies. It exists only if there are any.
const policyFile = "recording-policies"

// writeList stores a list, and the copy of its recording policies.
func (f files) writeList(list *association.List) error {
	if err := f.copyPolicies(list); err != nil {
		return err
	}
	return f.write(listFile, list.Encode())
}

// copyPolicies brings policyFile up to date.
func (f files) copyPolicies(list *association.List) error {
	if len(list.Recordings) == 0 {
		err := os.Remove(filepath.Join(f.dir, policyFile))
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}

	content := association.List{Fleet: list.Fleet, Node: list.Node, Recordings: list.Recordings}.Encode()
	if stored, err := f.read(policyFile); err == nil && bytes.Equal(stored, content) {
		return nil
	}
	return f.write(policyFile, content)
}

// recoverPolicies runs at startup. If the list was lost, it adds the policies from the copy.
// Otherwise it updates the copy, which may be damaged, or outdated after an earlier release ran.
func (rec *Reconciler) recoverPolicies(list *association.List) error {
	if intact := list.Node != ""; intact {
		return rec.files.copyPolicies(list)
	}

	content, err := rec.files.read(policyFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	stored, err := association.ParseList(content)
	if err != nil {
		return err
	}

	if stored.Fleet == rec.host.Fleet() && stored.Node == rec.host.ID() {
		list.Recordings = stored.Recordings
	}
	return nil
}
