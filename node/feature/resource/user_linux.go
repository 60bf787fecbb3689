package resource

// The action fleet:user.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"fleet/node/document"
	"fleet/node/spec/actions"
	"fleet/node/system/process"
)

// userSpec is the wanted state of a local account. Empty fields are left as they are.
type userSpec struct {
	name, uid, group, shell, home, comment, hash string
	groups, removeGroups, keys                   []string
	absent, system, exclusive, lock, unlock      bool
}

var userName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,30}[A-Za-z0-9_.$-]?$`) })

// lockedSince is the expiry day of a locked account. A locked password alone still allows SSH keys.
const lockedSince = "1"

func readUserSpec(ctx context.Context, s *step) (*userSpec, error) {
	in, u := &inputReader{s: s}, &userSpec{}
	in.note(s.checkInputs())
	u.name, u.uid, u.group, u.comment = in.line("name"), in.line("uid"), in.line("group"), in.line("comment")
	u.shell, u.home = in.path("shell"), in.path("home")
	u.absent = in.choice("state", "present") == "absent"
	u.system, u.exclusive = in.flag("system", false), in.flag("exclusiveKeys", false)
	u.lock, u.unlock = in.flag("locked", false), !in.flag("locked", true)
	u.groups, u.removeGroups = groupNames(in, "groups"), groupNames(in, "removeGroups")
	keys, err := document.AuthorizedKeys(in.texts("authorizedKeys"))
	u.keys = keys
	hash := strings.Join(in.texts("passwordHash"), " ")
	if err := cmp.Or(in.err, err); err != nil {
		return nil, err
	}
	if !u.absent {
		if hash, _, err = s.OpenSecrets(ctx, hash); err != nil {
			return nil, err
		}
		u.hash = strings.TrimSpace(hash)
	}
	uid, validID := parseID(u.uid)
	_, numeric := parseID(u.name)
	switch {
	case !userName().MatchString(u.name) || numeric:
		return nil, fmt.Errorf("input name: invalid user name %.64q", u.name)
	case u.uid != "" && !validID:
		return nil, fmt.Errorf("input uid: invalid value %.40q: expected a number", u.uid)
	case strings.Contains(u.comment+u.home+u.shell, ":"):
		return nil, errors.New("the inputs comment, home and shell cannot contain a colon")
	case validID:
		u.uid = strconv.Itoa(uid)
	}
	return u, document.CheckPasswordHash(u.hash)
}

func groupNames(in *inputReader, input string) (names []string) {
	for name := range strings.SplitSeq(strings.Join(in.texts(input), ","), ",") {
		if name = strings.TrimSpace(name); strings.ContainsFunc(name, unicode.IsControl) {
			in.note(fmt.Errorf("input %s: a name contains a control character", input))
		} else if name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func ensureUser(ctx context.Context, s *step) error {
	u, err := readUserSpec(ctx, s)
	if err != nil {
		return err
	}
	s.subject = "user " + u.name
	release, err := lockResource(ctx, "users")
	if err != nil {
		return err
	}
	defer release()
	account, err := localRecord("passwd", fieldName, u.name)
	switch root := u.name == "root" || account != nil && account[fieldID] == "0"; {
	case err != nil:
		return err
	case root && (u.absent || u.lock || u.uid != "" && u.uid != "0"):
		return fmt.Errorf("refusing to remove, lock or renumber %s, which is the superuser", u.name)
	case u.absent && account == nil:
		return nil
	case u.absent:
		return u.remove(ctx, s)
	}
	if len(u.keys) > 0 && u.shell != "" && !s.check && !s.mayInstallLater() {
		if _, err := os.Stat(u.shell); err != nil {
			return fmt.Errorf("%s: sshd would refuse the keys, because the shell %s does not exist", s.subject, u.shell)
		}
	}
	if err := u.checkNewHome(s, account); err != nil {
		return err
	}
	if err := u.leaveGroups(ctx, s, account); err != nil {
		return err
	}
	what, args, err := u.differences(ctx, s, account)
	switch {
	case err != nil:
	case account == nil:
		if args, err = u.creationOptions(s, args); err == nil {
			err = u.change(ctx, s, "create", "useradd", args...)
		}
	case len(args) > 0:
		if u.uid != "" && u.uid != account[fieldID] {
			fmt.Fprintf(s.Stderr, "warning: the files of %s outside its home directory keep the user ID %s; find them with: find / -xdev -uid %[2]s\n", u.name, account[fieldID])
		}
		err = u.change(ctx, s, "set "+strings.Join(what, ", "), "usermod", args...)
	}
	if err != nil {
		return err
	}
	if account, err = localRecord("passwd", fieldName, u.name); account == nil {
		return err
	}
	if err := u.ensurePassword(ctx, s); err != nil {
		return err
	}
	return u.ensureKeys(ctx, s, account)
}

// checkNewHome guards against a change to a home directory that is missing, which would lock out
// the account's SSH keys. In check mode, an earlier step may be about to create it.
func (u *userSpec) checkNewHome(s *step, account []string) error {
	if account == nil || u.home == "" || u.home == filepath.Clean(account[fieldHome]) {
		return nil
	}
	if _, err := os.Stat(u.home); !errors.Is(err, os.ErrNotExist) {
		return nil
	}
	_, err := os.Stat(filepath.Join(account[fieldHome], ".ssh/authorized_keys"))
	if (len(u.keys) > 0 || err == nil) && !s.check {
		return fmt.Errorf("%s: not changed, because its SSH keys would stop working: the new home directory %s does not exist; create or move it first", s.subject, u.home)
	}
	fmt.Fprintf(s.Stderr, "warning: the new home directory %s does not exist\n", u.home)
	return nil
}

func (u *userSpec) change(ctx context.Context, s *step, what, program string, args ...string) error {
	return s.change(what, func() error {
		return s.run(ctx, process.Spec{Args: slices.Concat([]string{program}, args, []string{"--", u.name})})
	})
}

// differences compares an account, which may be nil. It returns options for useradd or usermod.
func (u *userSpec) differences(ctx context.Context, s *step, account []string) (what, args []string, err error) {
	exists := account != nil
	if !exists {
		account = make([]string, accountFields)
	}
	gid := ""
	if u.group != "" {
		id, err := s.lookUpID(ctx, "group", u.group)
		if err != nil {
			return nil, nil, err
		}
		gid = strconv.Itoa(id)
	}
	for _, f := range []struct{ name, option, has, want, shown string }{
		{"uid", "-u", account[fieldID], u.uid, u.uid},
		{"group", "-g", account[fieldGID], gid, u.group},
		{"comment", "-c", account[fieldComment], u.comment, strconv.Quote(u.comment)},
		{"home", "-d", filepath.Clean(account[fieldHome]), u.home, u.home},
		{"shell", "-s", account[fieldShell], u.shell, u.shell},
	} {
		if f.want != "" && f.want != f.has {
			what, args = append(what, f.name+" "+f.shown), append(args, f.option, f.want)
		}
	}
	var missing []string
	for _, name := range u.groups {
		switch group, err := localGroup(name); {
		case err != nil:
			return nil, nil, err
		case group == nil && !s.check:
			return nil, nil, fmt.Errorf("local group %.64q does not exist", name)
		case group == nil || !slices.Contains(strings.Split(group[fieldMembers], ","), u.name):
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		what, args = append(what, "member of "+strings.Join(missing, ",")), append(args, "-G", strings.Join(missing, ","))
		if exists {
			args = append(args, "-a")
		}
	}
	return what, args, nil
}

// leaveGroups applies removeGroups to an account, which may be nil.
func (u *userSpec) leaveGroups(ctx context.Context, s *step, account []string) error {
	primary := u.group
	if account != nil {
		primary = cmp.Or(primary, account[fieldGID])
	}
	for _, name := range u.removeGroups {
		group, err := localGroup(name)
		is := func(other string) bool { return other == group[fieldName] || other == group[fieldID] }
		switch {
		case err != nil:
		case group == nil:
			fmt.Fprintf(s.Stderr, "%s: input removeGroups: there is no local group %.64q\n", s.subject, name)
		case is(primary):
			err = fmt.Errorf("input removeGroups: %s is the primary group of %s; set the input group to another one", name, u.name)
		case slices.ContainsFunc(u.groups, is):
			err = fmt.Errorf("the group %s is in both groups and removeGroups", name)
		case slices.Contains(strings.Split(group[fieldMembers], ","), u.name):
			err = s.change("remove from group "+name, func() error {
				return s.run(ctx, process.Spec{Args: []string{"gpasswd", "-d", u.name, "--", group[fieldName]}})
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (u *userSpec) creationOptions(s *step, args []string) ([]string, error) {
	if u.system {
		args = append(args, "-r")
	}
	if !u.system || u.home != "" || len(u.keys) > 0 {
		args = append(args, "-m")
	}
	group, err := localRecord("group", fieldName, u.name)
	if u.group == "" && group != nil { // reuse the group named after the user; useradd would fail because it exists
		args = append(args, "-g", group[fieldID])
		fmt.Fprintf(s.Stderr, "warning: %s gets the existing group of that name, and whatever access it gives; set group to choose another\n", u.name)
	}
	if err != nil || s.check {
		return args, err
	}
	if group == nil {
		return args, s.noteAccount(earlierGroup, u.name, "")
	}
	return args, s.noteAccount(earlierGroup, u.name, group[fieldID])
}

// remove restores a group of the user's name that existed before the user. userdel deletes it.
func (u *userSpec) remove(ctx context.Context, s *step) error {
	if err := u.change(ctx, s, "remove", "userdel"); err != nil || s.check {
		return err
	}
	group, err := localRecord("group", fieldName, u.name)
	if gid := s.accountNote(earlierGroup, u.name); err == nil && group == nil && gid != "" {
		_, err = s.read(ctx, "groupadd", "-o", "-g", gid, "--", u.name)
	}
	return cmp.Or(err, s.noteAccount(earlierGroup, u.name, ""), s.noteAccount(earlierExpiry, u.name, ""))
}

// ensurePassword sets the password hash and the lock.
func (u *userSpec) ensurePassword(ctx context.Context, s *step) error {
	if u.hash == "" && !u.lock && !u.unlock {
		return nil
	}
	shadow, err := localRecord("shadow", fieldName, u.name)
	if shadow == nil {
		return cmp.Or(err, fmt.Errorf("%s has no entry in /etc/shadow", s.subject))
	}
	hash := strings.TrimLeft(shadow[fieldPassword], "!")
	marked, expired := hash != shadow[fieldPassword], shadow[fieldExpires] == lockedSince
	lockedHash := marked && hash != "" && hash != "*" // a new account has "!" without a hash
	if u.hash != "" && u.hash != hash {
		line := u.name + ":" + u.hash + "\n"
		if marked = u.lock || !u.unlock && (lockedHash || marked && expired); marked {
			line = u.name + ":!" + u.hash + "\n"
		}
		err := s.change("set the password", func() error {
			_, err := s.feed(ctx, line, "chpasswd", "-e")
			if e, ok := errors.AsType[*exitError](err); ok {
				e.stderr = strings.ReplaceAll(e.stderr, u.hash, "***")
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	var args []string
	if u.unlock && marked && hash != "" { // without a hash, the password would become empty
		args = append(args, "-U")
	}
	if u.unlock && expired {
		args = append(args, "-e", s.accountNote(earlierExpiry, u.name))
	}
	switch {
	case len(args) > 0:
		return u.change(ctx, s, "unlock", "usermod", args...)
	case u.lock && !(marked && expired):
		if !expired && !s.check {
			if err := s.noteAccount(earlierExpiry, u.name, shadow[fieldExpires]); err != nil {
				return fmt.Errorf("%s: record the expiry date: %w", s.subject, err)
			}
		}
		return u.change(ctx, s, "lock", "usermod", "-L", "-e", "1970-01-02")
	}
	return nil
}

// mayInstallLater reports whether a later step of the document could install the shell.
func (s *step) mayInstallLater() bool {
	return slices.ContainsFunc(s.Siblings.Steps[slices.Index(s.Siblings.Steps, s.Step)+1:], func(later *document.Step) bool {
		return later.Action == document.ActionPackage || !actions.All[later.Action].Resource || later.Inputs["path"] == any(fmt.Sprint(s.Step.Inputs["shell"]))
	})
}
