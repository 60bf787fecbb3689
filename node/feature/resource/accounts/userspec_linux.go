package accounts

// This file reads and validates the inputs of fleet:user, the action that manages a local account.

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
)

// userSpec is the wanted state of a local account. Empty fields are left as they are.
type userSpec struct {
	db Database

	name, uid, group, shell, home, comment, hash string
	groups, removeGroups, keys                   []string
	absent, system, exclusive, lock, unlock      bool
}

// userName matches a name of up to 32 characters. It cannot start with "." or "-", and only its
// last character can be "$".
var userName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,30}[A-Za-z0-9_.$-]?$`)
})

// readUserSpec reads and validates a step's inputs.
func (db Database) readUserSpec(ctx context.Context, s *converge.Step) (*userSpec, error) {
	in := s.InputReader()
	in.Note(s.CheckInputs())
	u := &userSpec{
		db:        db,
		name:      in.Line("name"),
		uid:       in.Line("uid"),
		group:     in.Line("group"),
		comment:   in.Line("comment"),
		shell:     in.Path("shell"),
		home:      in.Path("home"),
		absent:    in.Choice("state", "present") == "absent",
		system:    in.Flag("system", false),
		exclusive: in.Flag("exclusiveKeys", false),

		// Both are false if the input is not set.
		lock:   in.Flag("locked", false),
		unlock: !in.Flag("locked", true),

		groups:       groupNames(in, "groups"),
		removeGroups: groupNames(in, "removeGroups"),
	}
	keyTexts := in.Texts("authorizedKeys")
	hashInput := strings.Join(in.Texts("passwordHash"), " ")
	if err := in.Err(); err != nil {
		return nil, err
	}

	keys, err := document.AuthorizedKeys(keyTexts)
	if err != nil {
		return nil, err
	}
	u.keys = keys

	if !u.absent {
		hash, _, err := s.OpenSecrets(ctx, hashInput)
		if err != nil {
			return nil, err
		}
		u.hash = strings.TrimSpace(hash)
	}

	if err := u.validate(); err != nil {
		return nil, err
	}

	// IDs are compared as text, so "007" must become "7".
	if uid, ok := parseID(u.uid); ok {
		u.uid = strconv.Itoa(uid)
	}
	return u, nil
}

func (u *userSpec) validate() error {
	_, numericName := parseID(u.name)
	_, numericUID := parseID(u.uid)
	switch {
	case !userName().MatchString(u.name) || numericName:
		return fmt.Errorf("input name: invalid user name %.64q", u.name)
	case u.uid != "" && !numericUID:
		return fmt.Errorf("input uid: invalid value %.40q: expected a number", u.uid)
	case strings.Contains(u.comment+u.home+u.shell, ":"): // the field separator of /etc/passwd
		return errors.New("the inputs comment, home and shell cannot contain a colon")
	}
	return document.CheckPasswordHash(u.hash)
}

func groupNames(in *converge.InputReader, input string) (names []string) {
	for name := range strings.SplitSeq(strings.Join(in.Texts(input), ","), ",") {
		name = strings.TrimSpace(name)
		if strings.ContainsFunc(name, unicode.IsControl) {
			in.Note(fmt.Errorf("input %s: a name contains a control character", input))
		} else if name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
