package accounts

// The host's account databases.

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
)

// Fields of passwd, shadow and group.
const (
	fieldName     = 0
	fieldPassword = 1
	fieldID       = 2

	fieldGID     = 3 // passwd
	fieldComment = 4 // passwd
	fieldHome    = 5 // passwd
	fieldShell   = 6 // passwd
	fieldMembers = 3 // group
	fieldExpires = 7 // shadow

	accountFields = 9
)

// parseRecord splits a line. Every field can be indexed, even if the line is short.
func parseRecord(line string) []string {
	record := make([]string, accountFields)
	copy(record, strings.Split(strings.TrimSuffix(line, "\n"), ":"))
	return record
}

// findRecord returns the first line of a database that has a value in a field, or nil.
func findRecord(database string, field int, value string) []string {
	for line := range strings.Lines(database) {
		if record := parseRecord(line); record[field] == value {
			return record
		}
	}
	return nil
}

func (db Database) localRecord(database string, field int, value string) ([]string, error) {
	content, err := os.ReadFile(filepath.Join(db.Dir, database))
	return findRecord(string(content), field, value), err
}

// localGroup finds a group by name or number.
func (db Database) localGroup(name string) ([]string, error) {
	if _, numeric := parseID(name); numeric {
		return db.localRecord("group", fieldID, name)
	}
	return db.localRecord("group", fieldName, name)
}

// LookUpID returns the ID for a name or number in passwd or group; -1 for "". Accounts of a
// directory service are found too.
func (db Database) LookUpID(ctx context.Context, s *converge.Step, database, name string) (int, error) {
	if id, ok := parseID(name); ok {
		return id, nil
	}
	if name == "" {
		return -1, nil
	}

	record, err := db.lookUpRecord(ctx, s, database, name)
	switch {
	case err != nil:
		return 0, err
	case record == nil && s.Check:
		return unknownID, nil
	case record == nil:
		return 0, fmt.Errorf("%s %.64q does not exist", strings.Replace(database, "passwd", "user", 1), name)
	}

	id, ok := parseID(record[fieldID])
	if !ok {
		return 0, fmt.Errorf("%s: %.64q has an invalid ID", database, name)
	}
	return id, nil
}

// lookUpRecord finds a name in a local database, or else with getent. It returns nil if there is none.
func (db Database) lookUpRecord(ctx context.Context, s *converge.Step, database, name string) ([]string, error) {
	record, err := db.localRecord(database, fieldName, name)
	if err != nil {
		return nil, err
	}
	if record != nil || s.Host.LookPath("getent") == "" {
		return record, nil
	}

	const exitNotFound = 2
	out, err := s.Read(ctx, "getent", database, "--", name)
	if err != nil && converge.ExitCode(err) != exitNotFound {
		return nil, err
	}
	spelling, _, _ := strings.Cut(out, ":") // a directory may spell the name differently
	return findRecord(out, fieldName, spelling), nil
}

// What the host remembers about an account, to restore it later.
const (
	earlierExpiry = "expiry" // the expiry day before it was locked
	earlierGroup  = "group"  // the ID of the group of its name, if that existed before it
	formerIDs     = "former" // not of one account: the records that have left a database; see formerids_linux.go
)

func accountNoteFile(s *converge.Step, kind, name string) string {
	return filepath.Join(s.Host.File("account-notes"), fleet.Sum([]byte(kind+":"+name)).String())
}

// noteAccount stores a note, or removes it if value is empty.
func noteAccount(s *converge.Step, kind, name, value string) error {
	file := accountNoteFile(s, kind, name)
	if value == "" {
		return rmtree.All(file)
	}

	mkdirErr := os.MkdirAll(filepath.Dir(file), 0o700)
	writeErr := private.Replace(file, []byte(value), 0o600)
	return cmp.Or(mkdirErr, writeErr)
}

func accountNote(s *converge.Step, kind, name string) string {
	value, _ := os.ReadFile(accountNoteFile(s, kind, name)) // absent if there is none
	return string(value)
}
