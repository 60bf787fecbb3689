package accounts

// The action fleet:group.

import (
	"context"
	"fmt"
	"strconv"

	"fleet/node/feature/resource/converge"
	"fleet/node/system/process"
)

// EnsureGroup makes one pass of fleet:group.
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

	id, validID := parseID(gid)
	_, numeric := parseID(name)
	var options []string
	switch {
	case !userName().MatchString(name) || numeric:
		return fmt.Errorf("input name: invalid group name %.64q", name)
	case validID:
		gid = strconv.Itoa(id)
		options = []string{"-g", gid}
	case gid != "":
		return fmt.Errorf("input gid: invalid value %.40q: expected a number", gid)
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

	change := func(what string, args ...string) error {
		return s.Change(what, func() error { return s.Run(ctx, process.Spec{Args: append(args, "--", name)}) })
	}
	switch {
	case group == nil && absent:
		return nil
	case group == nil:
		if system {
			options = append(options, "-r")
		}
		return change("create", append([]string{"groupadd"}, options...)...)
	case !absent && (gid == "" || gid == group[fieldID]):
		return nil
	case group[fieldID] == "0":
		return fmt.Errorf("refusing to remove or renumber %s, which is the superuser's group", name)
	case absent:
		return change("remove", "groupdel")
	default:
		return change(fmt.Sprintf("set gid %s (was %s)", gid, group[fieldID]), "groupmod", "-g", gid)
	}
}
