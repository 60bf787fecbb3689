package credentials

// This file keeps the client from repeating notices. It records what the user has already seen in
// hidden files in the credential directory.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
)

// The prefixes of those files.
const (
	saidPrefix   = ".said-"
	targetPrefix = ".target-"
)

// FirstTime reports whether a piece of advice has not been shown yet, and records that
// it now has. If that cannot be recorded, it is shown again.
func (d Dir) FirstTime(what string) bool {
	if d == "" {
		return true
	}
	f, err := os.OpenFile(d.Path(saidPrefix+what), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return !errors.Is(err, fs.ErrExist)
	}
	_ = f.Close() // nothing was written
	return true
}

// forgetNotices deletes the records of a fleet's notices, unless a context for it remains.
func (d Dir) forgetNotices(id fleet.ID) error {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return err
	}

	var records []string
	for _, entry := range entries {
		name := entry.Name()
		if strings.HasPrefix(name, ".") {
			isNotice := strings.HasPrefix(name, saidPrefix) || strings.HasPrefix(name, targetPrefix)
			if isNotice && strings.Contains(name, string(id)) {
				records = append(records, name)
			}
		} else if other, err := identity.LoadCredential(d.Path(name)); err == nil && other.Fleet == id {
			return nil
		}
	}

	for _, name := range records {
		if err := os.Remove(d.Path(name)); err != nil {
			return err
		}
	}
	return nil
}

// TargetChange returns the note about a saved target that another operator has changed.
func TargetChange(t fleet.TargetView) string {
	if t.Operator == "" {
		return fmt.Sprintf("saved target %s was removed, so @%s now selects the inventory group of that name", t.Name, t.Name)
	}
	return fmt.Sprintf("%s changed saved target %s on %s; review it with: fleet target show %s",
		t.Operator, t.Name, operator.Date(t.Modified), t.Name)
}

// ChangedTargets returns a note for each saved target that another operator has changed
// since its last use here. Such a change decides which hosts a command reaches.
func (d Dir) ChangedTargets(api *client.Client, used []fleet.TargetView) (notes []string) {
	if d == "" {
		return nil
	}

	for _, t := range used {
		path := d.Path(fmt.Sprintf("%s%s-%s", targetPrefix, api.Fleet(), t.Name))
		last, err := os.ReadFile(path)
		modified := fmt.Sprint(t.Modified.Nanos())
		if string(last) == modified {
			continue
		}

		usedBefore := err == nil
		if usedBefore && t.Operator != api.Operator() {
			notes = append(notes, TargetChange(t))
		}
		_ = os.WriteFile(path, []byte(modified), 0o600) // best effort: on failure, the next change may go unreported
	}
	return notes
}
