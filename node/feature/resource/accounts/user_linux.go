package accounts

// The action fleet:user, which creates, changes or removes a local account. In check mode (s.Check),
// it only reports what it would change.
//
// An account or a group is the fields of its line in /etc/passwd or /etc/group, or nil if it does not
// exist. A note (noteAccount) is a small file in which the agent keeps a value that a later run must
// restore, such as an account's expiry date from before it was locked.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/spec/actions"
	"fleet/node/system/process"
)

// EnsureUser makes one pass of fleet:user.
func (db Database) EnsureUser(ctx context.Context, s *converge.Step) error {
	u, err := db.readUserSpec(ctx, s)
	if err != nil {
		return err
	}
	s.Subject = "user " + u.name

	release, err := converge.Lock(ctx, "users")
	if err != nil {
		return err
	}
	defer release()

	account, err := db.localRecord("passwd", fieldName, u.name)
	if err != nil {
		return err
	}

	superuser := u.name == "root" || (account != nil && account[fieldID] == "0")
	unprivilegedID := u.uid != "" && u.uid != "0"
	switch {
	case superuser && (u.absent || u.lock || unprivilegedID):
		return fmt.Errorf("refusing to remove, lock or renumber %s, which is the superuser", u.name)
	case u.absent && account == nil:
		return u.checkFormerHome(s)
	case u.absent:
		if err := noteFormer(s, "passwd", account); err != nil {
			return err
		}
		return u.removeOrLock(ctx, s, account[fieldID])
	}

	if err := u.checkShell(s, u.shell); err != nil {
		return err
	}
	if err := u.checkNewHome(s, account); err != nil {
		return err
	}

	if err := u.leaveGroups(ctx, s, account); err != nil {
		return err
	}
	if err := u.createOrModify(ctx, s, account); err != nil {
		return err
	}

	// The account may have changed. In check mode, it may still not exist.
	account, err = db.localRecord("passwd", fieldName, u.name)
	if account == nil {
		return err // nil unless the file was unreadable
	}
	if err := u.ensurePassword(ctx, s, account); err != nil {
		return err
	}
	return u.ensureKeys(ctx, s, account)
}

// createOrModify runs useradd if account is nil, and usermod if it differs from u.
func (u *userSpec) createOrModify(ctx context.Context, s *converge.Step, account []string) error {
	what, args, err := u.differences(ctx, s, account)
	if err != nil {
		return err
	}

	if account == nil {
		args, err = u.creationOptions(ctx, s, args)
		if err != nil {
			return err
		}
		return u.change(ctx, s, "create", "useradd", args...)
	}

	if len(args) == 0 {
		return nil
	}
	if u.uid != "" && u.uid != account[fieldID] {
		fmt.Fprintf(s.Stderr,
			"warning: the files of %s outside its home directory keep the user ID %s; find them with: find / -xdev -uid %[2]s\n",
			u.name, account[fieldID])
		if err := noteFormer(s, "passwd", account); err != nil {
			return err
		}
	}
	return u.change(ctx, s, "set "+strings.Join(what, ", "), "usermod", args...)
}

// checkShell fails if the account is to have SSH keys, but its shell does not exist.
func (u *userSpec) checkShell(s *converge.Step, shell string) error {
	if len(u.keys) == 0 || shell == "" {
		return nil
	}
	if s.Check || mayInstallLater(s, shell) {
		return nil
	}
	if _, err := os.Stat(shell); err != nil {
		return fmt.Errorf("%s: sshd would refuse the keys, because the shell %s does not exist", s.Subject, shell)
	}
	return nil
}

// checkNewHome guards against a change to a home directory that is missing, which would lock out
// the account's SSH keys. In check mode, an earlier step may be about to create it.
func (u *userSpec) checkNewHome(s *converge.Step, account []string) error {
	if account == nil || u.home == "" || u.home == filepath.Clean(account[fieldHome]) {
		return nil
	}
	if _, err := os.Stat(u.home); !errors.Is(err, os.ErrNotExist) {
		return nil
	}

	_, err := os.Stat(filepath.Join(account[fieldHome], ".ssh/authorized_keys"))
	hasKeys := len(u.keys) > 0 || err == nil
	if hasKeys && !s.Check {
		return fmt.Errorf("%s: not changed, because its SSH keys would stop working: the new home directory %s does not exist; create or move it first", s.Subject, u.home)
	}
	fmt.Fprintf(s.Stderr, "warning: the new home directory %s does not exist\n", u.home)
	return nil
}

func (u *userSpec) change(ctx context.Context, s *converge.Step, what, program string, args ...string) error {
	return s.Change(what, func() error {
		return s.Run(ctx, process.Spec{Args: slices.Concat([]string{program}, args, []string{"--", u.name})})
	})
}

// differences compares an account, which may be nil, with u. It returns a description of each
// difference, such as "shell /bin/sh", and the options for useradd or usermod that resolve them.
func (u *userSpec) differences(ctx context.Context, s *converge.Step, account []string) (what, args []string, err error) {
	exists := account != nil
	if !exists {
		account = make([]string, accountFields)
	}

	gid := ""
	if u.group != "" {
		id, err := u.db.LookUpID(ctx, s, "group", u.group)
		if err != nil {
			return nil, nil, err
		}
		gid = strconv.Itoa(id)
	}

	fields := []struct{ name, option, has, want, shown string }{
		{"uid", "-u", account[fieldID], u.uid, u.uid},
		{"group", "-g", account[fieldGID], gid, u.group},
		{"comment", "-c", account[fieldComment], u.comment, strconv.Quote(u.comment)},
		{"home", "-d", filepath.Clean(account[fieldHome]), u.home, u.home},
		{"shell", "-s", account[fieldShell], u.shell, u.shell},
	}
	for _, f := range fields {
		if f.want != "" && f.want != f.has {
			what = append(what, f.name+" "+f.shown)
			args = append(args, f.option, f.want)
		}
	}

	missing, err := u.groupsToJoin(s)
	if err != nil {
		return nil, nil, err
	}
	if len(missing) > 0 {
		list := strings.Join(missing, ",")
		what = append(what, "member of "+list)
		args = append(args, "-G", list)
		if exists {
			args = append(args, "-a") // otherwise usermod removes the user from all other groups
		}
	}
	return what, args, nil
}

// creationOptions adds the options that only useradd takes to args. Except in check mode, it also
// writes the note earlierGroup.
func (u *userSpec) creationOptions(ctx context.Context, s *converge.Step, args []string) ([]string, error) {
	if u.uid == "" {
		id, err := u.db.idOptions(ctx, s, "passwd", u.name, u.system)
		if err != nil {
			return nil, err
		}
		args = append(args, id...)
	}
	if u.system {
		args = append(args, "-r")
	}
	needsHome := !u.system || u.home != "" || len(u.keys) > 0
	if needsHome {
		args = append(args, "-m")
	}

	group, err := u.db.localRecord("group", fieldName, u.name)
	if err != nil {
		return nil, err
	}

	// Without -g, useradd creates a group named after the user, and fails if that group exists.
	if u.group == "" && group != nil {
		args = append(args, "-g", group[fieldID])
		fmt.Fprintf(s.Stderr, "warning: %s gets the existing group of that name, and whatever access it gives; set group to choose another\n", u.name)
	}
	if s.Check {
		return args, nil
	}

	// Record whether the group predates the user, so that remove can restore it.
	if group == nil {
		return args, noteAccount(s, earlierGroup, u.name, "")
	}
	return args, noteAccount(s, earlierGroup, u.name, group[fieldID])
}

// remove deletes the account and its notes.
func (u *userSpec) remove(ctx context.Context, s *converge.Step, uid string) error {
	if err := u.change(ctx, s, "remove", "userdel"); err != nil {
		return err
	}
	s.Remark("its files keep the user ID %s, which useradd can give to a new account; find them with: find / -xdev -uid %[1]s", uid)
	if s.Check {
		return nil
	}

	// The account is gone, so its notes are removed even if the group cannot be restored.
	restoreErr := u.restoreEarlierGroup(ctx, s)
	groupNoteErr := noteAccount(s, earlierGroup, u.name, "")
	expiryNoteErr := noteAccount(s, earlierExpiry, u.name, "")
	return cmp.Or(restoreErr, groupNoteErr, expiryNoteErr)
}

// restoreEarlierGroup recreates the group named after the user, if it existed before the user and
// userdel has deleted it along with the account.
func (u *userSpec) restoreEarlierGroup(ctx context.Context, s *converge.Step) error {
	group, err := u.db.localRecord("group", fieldName, u.name)
	if err != nil {
		return err
	}
	earlierGID := accountNote(s, earlierGroup, u.name)
	if group != nil || earlierGID == "" {
		return nil
	}

	_, err = s.Read(ctx, "groupadd", "-o", "-g", earlierGID, "--", u.name)
	return err
}

// mayInstallLater reports whether a later step of the document could install the shell.
func mayInstallLater(s *converge.Step, shell string) bool {
	next := slices.Index(s.Siblings.Steps, s.Step) + 1
	return slices.ContainsFunc(s.Siblings.Steps[next:], func(later *document.Step) bool {
		// A step that is not a declarative resource, such as a script, can do anything.
		mayInstallAnything := later.Action == document.ActionPackage || !actions.All[later.Action].Resource
		managesShellFile := later.Inputs["path"] == any(shell)
		return mayInstallAnything || managesShellFile
	})
}
