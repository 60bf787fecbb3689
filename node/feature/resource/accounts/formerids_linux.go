package accounts

// The files of a removed or renumbered account keep its ID, and useradd gives that to the next account,
// which can then read them. The same goes for groups. So the host remembers the IDs that fleet has
// freed, and fleet gives each only to the name that had it.
//
// The files themselves are left alone: a service may use them, or other hosts over NFS.

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/converge"
)

const maxFormer = 4096 // records of each database; beyond that, the oldest are forgotten

func parseRecords(database string) (records [][]string) {
	for line := range strings.Lines(database) {
		records = append(records, parseRecord(line))
	}
	return records
}

// formerRecords returns the records that fleet has removed from passwd or group, the newest last.
func formerRecords(s *converge.Step, database string) [][]string {
	return parseRecords(accountNote(s, formerIDs, database))
}

// noteFormer remembers a record of passwd or group whose ID is about to become free. A check does nothing.
func noteFormer(s *converge.Step, database string, record []string) error {
	if s.Check || s.Verifying {
		return nil
	}

	line := record[fieldName] + "::" + record[fieldID]
	if database == "passwd" {
		line += ":" + record[fieldGID] + "::" + record[fieldHome]
	}
	line += "\n"

	lines := slices.Collect(strings.Lines(accountNote(s, formerIDs, database)))
	lines = append(slices.DeleteFunc(lines, func(other string) bool { return other == line }), line)
	excess := max(0, len(lines)-maxFormer)
	return noteAccount(s, formerIDs, database, strings.Join(lines[excess:], ""))
}

// checkFormerHome fails if another account has got the user ID of a removed one, and with it the home
// directory. An account with the same home directory is its intended successor.
func (u *userSpec) checkFormerHome(s *converge.Step) error {
	for _, former := range formerRecords(s, "passwd") {
		if former[fieldName] != u.name {
			continue
		}
		heir, err := u.db.localRecord("passwd", fieldID, former[fieldID])
		if err != nil {
			return err
		}
		home := filepath.Clean(former[fieldHome])
		if heir == nil || filepath.Clean(heir[fieldHome]) == home {
			continue
		}

		var st unix.Stat_t
		if unix.Stat(home, &st) == nil && fmt.Sprint(st.Uid) == former[fieldID] {
			return fmt.Errorf("%s: %s now has its user ID %s, and so owns %s; remove those files, or change their owner",
				s.Subject, heir[fieldName], former[fieldID], home)
		}
	}
	return nil
}

// idOptions returns the option for useradd or groupadd that sets the ID of a new record in passwd or
// group. It returns none if the program's own choice cannot be a former ID.
func (db Database) idOptions(ctx context.Context, s *converge.Step, database, name string, system bool) ([]string, error) {
	option, setting := "-u", "UID"
	if database == "group" {
		option, setting = "-g", "GID"
	}

	// useradd gives the user's group the same number, so a former ID of either kind is avoided.
	formerUsers := formerRecords(s, "passwd")
	avoided := slices.Concat(idsIn(formerUsers, fieldID), idsIn(formerUsers, fieldGID), idsIn(formerRecords(s, "group"), fieldID))
	if len(avoided) == 0 || s.Check {
		return nil, nil
	}

	isFree := func(id int) (bool, error) { return db.isFreeID(ctx, s, database, id) }
	if id, found := lastIDOf(formerRecords(s, database), name); found {
		if free, err := isFree(id); free || err != nil {
			return []string{option, strconv.Itoa(id)}, err
		}
	}

	first, last := db.idRange(setting, system)
	inRange := func(id int) bool { return first <= id && id <= last }
	if !slices.ContainsFunc(avoided, inRange) {
		return nil, nil
	}

	for _, other := range []string{"passwd", "group"} {
		content, err := os.ReadFile(filepath.Join(db.Dir, other))
		if err != nil {
			return nil, err
		}
		avoided = append(avoided, idsIn(parseRecords(string(content)), fieldID)...)
	}
	avoided = slices.DeleteFunc(avoided, func(id int) bool { return !inRange(id) })
	slices.Sort(avoided)

	// Like useradd, count system IDs down from the top, and others up from the highest in use.
	size := last - first + 1
	for i := range size {
		id := last - i
		if !system {
			id = first + (avoided[len(avoided)-1]-first+1+i)%size
		}
		if _, found := slices.BinarySearch(avoided, id); found {
			continue
		}
		if free, err := isFree(id); free || err != nil {
			return []string{option, strconv.Itoa(id)}, err
		}
	}
	return nil, fmt.Errorf("%s: every ID from %d to %d is in use, or was that of a removed account; set the input %s",
		s.Subject, first, last, strings.ToLower(setting))
}

func idsIn(records [][]string, field int) (ids []int) {
	for _, record := range records {
		if id, ok := parseID(record[field]); ok {
			ids = append(ids, id)
		}
	}
	return ids
}

func lastIDOf(records [][]string, name string) (id int, found bool) {
	for _, record := range slices.Backward(records) {
		if record[fieldName] == name {
			return parseID(record[fieldID])
		}
	}
	return 0, false
}

// isFreeID reports whether neither a local database nor a directory service has an ID.
func (db Database) isFreeID(ctx context.Context, s *converge.Step, database string, id int) (bool, error) {
	local, err := db.localRecord(database, fieldID, strconv.Itoa(id))
	if local != nil || err != nil {
		return false, err
	}
	remote, err := db.lookUpRecord(ctx, s, database, strconv.Itoa(id)) // getent takes a number too
	return remote == nil, err
}

// idRange returns the IDs that login.defs allots to new accounts. setting is "UID" or "GID".
func (db Database) idRange(setting string, system bool) (first, last int) {
	content, _ := os.ReadFile(filepath.Join(db.Dir, "login.defs")) // without it, useradd uses the same defaults
	value := func(name string, standard int) int {
		for line := range strings.Lines(string(content)) {
			if fields := strings.Fields(line); len(fields) >= 2 && fields[0] == name {
				if id, ok := parseID(fields[1]); ok {
					standard = id
				}
			}
		}
		return standard
	}

	first = value(setting+"_MIN", 1000)
	if system {
		return value("SYS_"+setting+"_MIN", 101), value("SYS_"+setting+"_MAX", first-1)
	}
	return first, value(setting+"_MAX", 60000)
}
