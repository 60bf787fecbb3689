package resource

// The action fleet:group.

import (
	"context"
	"fmt"
	"strconv"

	"fleet/node/system/process"
)

func ensureGroup(ctx context.Context, s *step) error {
	in := &inputReader{s: s}
	in.note(s.checkInputs())
	name := in.line("name")
	gid := in.line("gid")
	absent := in.choice("state", "present") == "absent"
	system := in.flag("system", false)
	if in.err != nil {
		return in.err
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
	s.subject = "group " + name

	release, err := lockResource(ctx, "users")
	if err != nil {
		return err
	}
	defer release()

	group, err := localRecord("group", fieldName, name)
	if err != nil {
		return err
	}

	change := func(what string, args ...string) error {
		return s.change(what, func() error { return s.run(ctx, process.Spec{Args: append(args, "--", name)}) })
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
