package accounts

// The action fleet:group.

import (
	"context"
	"fmt"
	"strconv"

	"fleet/node/feature/resource/converge"
	"fleet/node/system/process"
)

// EnsureGroup creates, renumbers or removes a local group, so that it matches the step's inputs.
func (db Database) EnsureGroup(ctx context.Context, s *converge.Step) error {
	in := s.InputReader()
	in.Note(s.CheckInputs())
	name := in.Line("name")
	gid := in.Line("gid")
	absent := in.Choice("state", "present") == "absent"
	system := in.Flag("system", false)
	if in.Err() != nil {
		return in.Err()
	}

	_, numeric := parseID(name)
	if !userName().MatchString(name) || numeric {
		return fmt.Errorf("input name: invalid group name %.64q", name)
	}
	if gid != "" {
		id, valid := parseID(gid)
		if !valid {
			return fmt.Errorf("input gid: invalid value %.40q: expected a number", gid)
		}
		gid = strconv.Itoa(id) // normalized, because it is compared as text with /etc/group
	}
	s.Subject = "group " + name

	release, err := converge.Lock(ctx, "users")
	if err != nil {
		return err
	}
	defer release()

	group, err := db.localRecord("group", fieldName, name)
	if err != nil {
		return err
	}

	// change reports a difference and, except in check mode, runs a command on the group to fix it.
	change := func(what string, args ...string) error {
		return s.Change(what, func() error { return s.Run(ctx, process.Spec{Args: append(args, "--", name)}) })
	}

	if group == nil {
		if absent {
			return nil
		}
		id := []string{"-g", gid}
		if gid == "" {
			if id, err = db.idOptions(ctx, s, "group", name, system); err != nil {
				return err
			}
		}
		command := append([]string{"groupadd"}, id...)
		if system {
			command = append(command, "-r")
		}
		return change("create", command...)
	}

	needsNewID := gid != "" && gid != group[fieldID]
	switch {
	case !absent && !needsNewID:
		return nil
	case group[fieldID] == "0":
		return fmt.Errorf("refusing to remove or renumber %s, which is the superuser's group", name)
	}

	if err := noteFormer(s, "group", group); err != nil {
		return err
	}
	if absent {
		err = change("remove", "groupdel")
	} else {
		err = change(fmt.Sprintf("set gid %s (was %s)", gid, group[fieldID]), "groupmod", "-g", gid)
	}
	if err == nil {
		s.Remark("its files keep the group ID %s, which groupadd can give to a new group; find them with: find / -xdev -gid %[1]s", group[fieldID])
	}
	return err
}
