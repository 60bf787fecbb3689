package sysctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/safefile"
	"fleet/node/feature/resource/services"
	"fleet/node/lib/lazyregexp"
	"fleet/node/system/safelink"
)

const sysctlName = "zz-fleet.conf" // sorts after the numbered files

// validSysctl matches a name such as net.ipv4.ip_forward or net/ipv4/ip_forward.
var validSysctl = lazyregexp.New(`^\w+([./][\w@:+-]+)+$`)

// parameter is the wanted state of a kernel parameter. Its value is kept in two places: in the running
// kernel, and in file, which sets it again at boot. With absent, only the line in file is removed.
type parameter struct {
	paths             Paths
	name, value, file string
	absent            bool
}

func readSysctl(s *converge.Step, paths Paths) (parameter, error) {
	in := s.InputReader()
	in.Note(s.CheckInputs())
	value, err := s.Text("value")
	in.Note(err)
	c := parameter{
		paths:  paths,
		name:   in.Line("name"),
		value:  strings.TrimSpace(value),
		absent: in.Choice("state", "present") == "absent",
		file:   cmp.Or(in.Path("file"), filepath.Join(paths.Dirs[0], sysctlName)),
	}

	isDropIn := filepath.Dir(c.file) == paths.Dirs[0] && services.IsConfFile(filepath.Base(c.file))
	switch {
	case !validSysctl.MatchString(c.name):
		in.Note(fmt.Errorf("input name: invalid value %.100q: expected a name such as net.ipv4.ip_forward", c.name))
	case strings.ContainsAny(c.value, "\r\n\x00"):
		in.Note(errors.New("input value: expected one line"))
	case c.absent && c.value != "", !c.absent && s.Step.Inputs["value"] == nil:
		in.Note(errors.New("set either the input value or state: absent"))
	case c.file != paths.Conf && !isDropIn:
		in.Note(fmt.Errorf("input file: %.200q is not read at boot: expected %s/NAME.conf or %s", c.file, paths.Dirs[0], paths.Conf))
	}
	return c, in.Err()
}

// Ensure makes one pass of fleet:sysctl. Each change goes through s.Change, which in a dry run only
// reports it, without calling its function.
func (a *Action) Ensure(ctx context.Context, s *converge.Step) error {
	c, err := readSysctl(s, a.Paths)
	if err != nil {
		return err
	}
	s.Subject = "sysctl " + c.name

	release, err := a.Guard.Hold(ctx, s)
	if err != nil {
		return err
	}
	defer release()

	old, err := os.ReadFile(c.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	content := c.edit(string(old))
	fileDiffers := content != string(old)
	save := func() error {
		if !fileDiffers {
			return nil
		}
		return saveSysctls(c.file, content)
	}

	if c.absent {
		if !fileDiffers {
			return nil
		}
		s.Remark("the running value stays until the next boot")
		return s.Change("remove from "+c.file, save)
	}

	if err := a.checkOverrides(c); err != nil {
		return fmt.Errorf("%s: %w", s.Subject, err)
	}

	was, err := c.readRunningValue()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		// An earlier step may load the module that has this parameter. A dry run does not load it, so the
		// error is inside the change, where it fails only a real run.
		return s.Change("the parameter does not exist yet", func() error {
			return errors.New("the kernel has no such parameter; check the name, or load its module")
		})
	case err != nil:
		return fmt.Errorf("%s: %w", s.Subject, err)
	case !sameFields(was, c.value):
		what := fmt.Sprintf("set to %q", c.value)
		if fileDiffers {
			what += ", save in " + c.file
		}
		return s.Change(what, func() error { return a.setAndSave(ctx, s, c, was, save) })
	case fileDiffers:
		return s.Change("save in "+c.file, save)
	}
	return nil
}

// setAndSave changes the running value, and then calls save. If either fails, it restores the value
// in was. The guard stores the undo command first, so that it also runs if the agent dies meanwhile.
func (a *Action) setAndSave(ctx context.Context, s *converge.Step, c parameter, was string, save func() error) error {
	// The undo writes the old value ($1) to the kernel's file ($2), unless that still has it.
	const script = `[ "$(cat "$2")" = "$1" ] || printf '%s\n' "$1" >"$2"`
	reset := guard.Undo{Commands: [][]string{{"sh", "-c", script, "sh", was, c.kernelFile()}}}

	// The guard also undoes a network setting that cuts the host off from the fleet.
	affectsNetwork := strings.HasPrefix(c.name, "net")
	change := guard.Change{ID: s.Subject + "=" + c.value, Undo: reset, Local: !affectsNetwork}
	if err := a.Guard.Protect(ctx, s, change, c.set); err != nil {
		return err
	}

	// The value is saved only once it is verified, so a reboot undoes it too.
	if err := save(); err != nil {
		return errors.Join(err, a.Guard.Revert(context.WithoutCancel(ctx), reset))
	}
	return nil
}

// sysctlPath returns a name as a path. If the first separator is a dot, slashes stand for dots.
// For example, net.ipv4.conf.eth0/5.forwarding becomes net/ipv4/conf/eth0.5/forwarding.
func sysctlPath(name string) string {
	if i := strings.IndexAny(name, "./"); i >= 0 && name[i] == '.' {
		return strings.NewReplacer(".", "/", "/", ".").Replace(name)
	}
	return strings.TrimPrefix(name, "/")
}

// sameFields compares two values without regard to spacing. The kernel prints a list with tabs.
func sameFields(a, b string) bool { return slices.Equal(strings.Fields(a), strings.Fields(b)) }

func (p parameter) kernelFile() string { return filepath.Join(p.paths.Kernel, sysctlPath(p.name)) }

func (p parameter) readRunningValue() (string, error) {
	b, err := os.ReadFile(p.kernelFile())
	return strings.TrimSpace(string(b)), err
}

// set changes the running value. The kernel can accept part of a list before it rejects the rest.
func (p parameter) set() error {
	if err := os.WriteFile(p.kernelFile(), []byte(p.value+"\n"), 0o600); err != nil {
		return fmt.Errorf("the kernel rejected %q: %w", p.value, err)
	}
	now, err := p.readRunningValue()
	if err == nil && !sameFields(now, p.value) {
		return fmt.Errorf("the kernel reports %q instead of %q; specify the value as the kernel reports it", now, p.value)
	}
	return err
}

// parseAssignment reports whether a line of a file sets the parameter, and to what.
func (p parameter) parseAssignment(line string) (value string, ok bool) {
	name, value, ok := strings.Cut(line, "=")
	name = strings.TrimPrefix(strings.TrimSpace(name), "-") // the prefix only suppresses errors
	return value, ok && sysctlPath(name) == sysctlPath(p.name)
}

// edit returns a file's content with the parameter set or removed. It keeps lines in place,
// because setting one parameter can reset others.
func (p parameter) edit(old string) string {
	var b strings.Builder
	wanted := p.name + " = " + p.value + "\n"
	found := false // a line has set the parameter
	for line := range strings.Lines(old) {
		value, ok := p.parseAssignment(line)
		if !ok {
			b.WriteString(line)
			continue
		}

		switch {
		case p.absent:
			// Drop the line.
		case sameFields(value, p.value):
			b.WriteString(line)
		case !found:
			b.WriteString(wanted)
		default:
			// Drop the line, which would override the wanted value above it.
		}
		found = true
	}

	if found || p.absent {
		return b.String()
	}
	if old != "" && !strings.HasSuffix(old, "\n") {
		old += "\n"
	}
	return old + wanted
}

// checkOverrides fails if a file that is read after the step's own sets another value, because the
// last value wins. Wildcards are ignored, since they do not apply to a parameter that has its own line.
//
// Both systemd at boot and "sysctl --system" read the files in the sysctl.d directories. They differ
// on sysctl.conf (paths.Conf): "sysctl --system" reads it last, while systemd reads it only if one of
// those files is a link to it.
func (a *Action) checkOverrides(c parameter) error {
	files := services.ConfFiles(c.paths.Dirs)
	own := safefile.FollowLinks(c.file)

	// Files are read in the order of their names. For sysctl.conf, the name of its link counts.
	position := filepath.Base(c.file)
	if c.file == c.paths.Conf {
		i := slices.IndexFunc(files, func(file string) bool { return safefile.FollowLinks(file) == own })
		if i < 0 {
			if a.SystemdRuns() {
				return fmt.Errorf("this host does not read %s at boot; omit the input file", c.file)
			}
			return nil // sysctl.conf is read last, so nothing overrides it
		}
		position = filepath.Base(files[i])
	}

	for _, file := range append(files, c.paths.Conf) {
		readLater := file == c.paths.Conf || filepath.Base(file) > position
		if !readLater || safefile.FollowLinks(file) == own {
			continue
		}

		if c.isContradictedBy(file) {
			return fmt.Errorf("%s overrides %s with another value; remove that line, or set the input file", file, c.file)
		}
	}
	return nil
}

// isContradictedBy reports whether the last line of a file that sets the parameter has another value.
func (p parameter) isContradictedBy(file string) bool {
	text, _ := os.ReadFile(file) // an unreadable file sets nothing
	differs := false
	for line := range strings.Lines(string(text)) {
		if value, ok := p.parseAssignment(line); ok {
			differs = !sameFields(value, p.value)
		}
	}
	return differs
}

// saveSysctls replaces or creates a configuration file. An existing file keeps its permissions.
func saveSysctls(path, content string) error {
	path, err := safelink.Resolve(path)
	if err != nil {
		return err
	}
	const createParents = true
	e, err := safefile.Open(path, createParents)
	if err != nil {
		return err
	}
	defer e.Close()

	const kindAbsent = 0
	switch e.Kind() {
	case kindAbsent:
		return e.Write([]byte(content), safefile.Permissions{UID: -1, GID: -1, Mode: 0o644}, nil)
	case unix.S_IFREG:
		return e.Write([]byte(content), e.Permissions(), nil)
	}
	return fmt.Errorf("%s is %s", path, safefile.KindName(e.Kind()))
}
