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
	name, gid := in.line("name"), in.line("gid")
	absent, system := in.choice("state", "present") == "absent", in.flag("system", false)
	id, validID := parseID(gid)
	var options []string
	switch _, numeric := parseID(name); {
	case in.err != nil:
		return in.err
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
	change := func(what string, args ...string) error {
		return s.change(what, func() error { return s.run(ctx, process.Spec{Args: append(args, "--", name)}) })
	}
	switch group, err := localRecord("group", fieldName, name); {
	case err != nil, group == nil && absent:
		return err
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
