package resource

// The action fleet:sysctl.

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

	"fleet/node/lib/lazyregexp"
)

const sysctlName = "zz-fleet.conf" // sorts after the numbered files

// Tests replace these.
var (
	sysctlKernel = "/proc/sys"
	sysctlConf   = "/etc/sysctl.conf"
	sysctlDirs   = []string{"/etc/sysctl.d", "/run/sysctl.d", "/usr/local/lib/sysctl.d", "/usr/lib/sysctl.d", "/lib/sysctl.d"}
)

var validSysctl = lazyregexp.New(`^\w+([./][\w@:+-]+)+$`)

type sysctl struct {
	name, value, file string
	absent            bool
}

func readSysctl(s *step) (sysctl, error) {
	in := &inputReader{s: s}
	in.note(s.checkInputs())
	value, err := s.text("value")
	in.note(err)
	c := sysctl{
		name:   in.line("name"),
		value:  strings.TrimSpace(value),
		absent: in.choice("state", "present") == "absent",
		file:   cmp.Or(in.path("file"), filepath.Join(sysctlDirs[0], sysctlName)),
	}

	isDropIn := filepath.Dir(c.file) == sysctlDirs[0] && isConfFile(filepath.Base(c.file))
	switch {
	case !validSysctl.MatchString(c.name):
		in.note(fmt.Errorf("input name: invalid value %.100q: expected a name such as net.ipv4.ip_forward", c.name))
	case strings.ContainsAny(c.value, "\r\n\x00"):
		in.note(errors.New("input value: expected one line"))
	case c.absent && c.value != "", !c.absent && s.Step.Inputs["value"] == nil:
		in.note(errors.New("set either the input value or state: absent"))
	case c.file != sysctlConf && !isDropIn:
		in.note(fmt.Errorf("input file: %.200q is not read at boot: expected %s/NAME.conf or %s", c.file, sysctlDirs[0], sysctlConf))
	}
	return c, in.err
}

func ensureSysctl(ctx context.Context, s *step) error {
	c, err := readSysctl(s)
	if err != nil {
		return err
	}
	s.subject = "sysctl " + c.name

	release, err := s.guard.hold(ctx, s)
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
		return saveSysctls(followLinks(c.file), content)
	}

	if c.absent {
		if !fileDiffers {
			return nil
		}
		return s.change("remove from "+c.file, save)
	}

	if err := c.checkOverrides(); err != nil {
		return fmt.Errorf("%s: %w", s.subject, err)
	}
	switch was, err := c.running(); {
	case errors.Is(err, fs.ErrNotExist): // in a check, an earlier step might load its module
		return s.change("the parameter does not exist yet", func() error {
			return errors.New("the kernel has no such parameter; check the name, or load its module")
		})
	case err != nil:
		return fmt.Errorf("%s: %w", s.subject, err)
	case !sameFields(was, c.value):
		what := fmt.Sprintf("set to %q", c.value)
		if fileDiffers {
			what += ", save in " + c.file
		}
		return s.change(what, func() error { return c.setAndSave(ctx, s, was, save) })
	case fileDiffers:
		return s.change("save in "+c.file, save)
	}
	return nil
}

// setAndSave changes the running value under the guard, and then calls save. If either fails, it
// restores the value in was.
func (c sysctl) setAndSave(ctx context.Context, s *step, was string, save func() error) error {
	const script = `[ "$(cat "$2")" = "$1" ] || printf '%s\n' "$1" >"$2"`
	reset := undo{Commands: [][]string{{"sh", "-c", script, "sh", was, c.kernelFile()}}}
	change := guarded{ID: s.subject + "=" + c.value, Undo: reset, Local: !strings.HasPrefix(c.name, "net")}
	if err := s.guard.protect(ctx, s, change, c.set); err != nil {
		return err
	}

	// The value is saved only once it is verified, so a reboot undoes it too.
	if err := save(); err != nil {
		return errors.Join(err, reset.run(context.WithoutCancel(ctx)))
	}
	return nil
}

// sysctlPath returns a name as a path. If the first separator is a dot, slashes stand for dots.
func sysctlPath(name string) string {
	if i := strings.IndexAny(name, "./"); i >= 0 && name[i] == '.' {
		return strings.NewReplacer(".", "/", "/", ".").Replace(name)
	}
	return strings.TrimPrefix(name, "/")
}

func sameFields(a, b string) bool { return slices.Equal(strings.Fields(a), strings.Fields(b)) }

// followLinks returns path itself if it cannot be resolved.
func followLinks(path string) string {
	resolved, _ := filepath.EvalSymlinks(path)
	return cmp.Or(resolved, path)
}

func (c sysctl) kernelFile() string { return filepath.Join(sysctlKernel, sysctlPath(c.name)) }

func (c sysctl) running() (string, error) {
	b, err := os.ReadFile(c.kernelFile())
	return strings.TrimSpace(string(b)), err
}

// set changes the running value. The kernel can accept part of a list before it rejects the rest.
func (c sysctl) set() error {
	if err := os.WriteFile(c.kernelFile(), []byte(c.value+"\n"), 0o600); err != nil {
		return fmt.Errorf("the kernel rejected %q: %w", c.value, err)
	}
	now, err := c.running()
	if err == nil && !sameFields(now, c.value) {
		return fmt.Errorf("the kernel reports %q instead of %q; specify the value as the kernel reports it", now, c.value)
	}
	return err
}

// assigned reports whether a line of a file sets the parameter, and to what.
func (c sysctl) assigned(line string) (value string, ok bool) {
	name, value, ok := strings.Cut(line, "=")
	return value, ok && sysctlPath(strings.TrimPrefix(strings.TrimSpace(name), "-")) == sysctlPath(c.name)
}

// edit keeps lines in place, because setting one parameter can reset others.
func (c sysctl) edit(old string) string {
	var b strings.Builder
	wanted := c.name + " = " + c.value + "\n"
	done := c.absent
	for line := range strings.Lines(old) {
		value, ok := c.assigned(line)
		if !ok {
			b.WriteString(line)
			continue
		}
		if !c.absent && sameFields(value, c.value) {
			b.WriteString(line)
		} else if !done {
			b.WriteString(wanted)
		}
		done = true
	}

	if done {
		return b.String()
	}
	if old != "" && !strings.HasSuffix(old, "\n") {
		old += "\n"
	}
	return old + wanted
}

// checkOverrides fails if a boot or "sysctl --system" reads another value after the step's
// file. The latter reads sysctl.conf last; systemd reads it only through a link. Wildcards do not
// apply to a parameter that has its own line.
func (c sysctl) checkOverrides() error {
	files := confFiles(sysctlDirs)
	own := followLinks(c.file)
	position := filepath.Base(c.file)
	if c.file == sysctlConf {
		i := slices.IndexFunc(files, func(file string) bool { return followLinks(file) == own })
		if i < 0 {
			if _, err := os.Stat(systemdDir); err == nil {
				return fmt.Errorf("this host does not read %s at boot; omit the input file", c.file)
			}
			return nil
		}
		position = filepath.Base(files[i])
	}

	for _, file := range append(files, sysctlConf) {
		readLater := file == sysctlConf || filepath.Base(file) > position
		if !readLater || followLinks(file) == own {
			continue
		}

		text, _ := os.ReadFile(file) // an unreadable file sets nothing
		last := c.value
		for line := range strings.Lines(string(text)) {
			if value, ok := c.assigned(line); ok {
				last = value
			}
		}
		if !sameFields(last, c.value) {
			return fmt.Errorf("%s overrides %s with another value; remove that line, or set the input file", file, c.file)
		}
	}
	return nil
}

func saveSysctls(path, content string) error {
	e, err := openEntry(path, true)
	if err != nil {
		return err
	}
	defer e.close()
	switch e.kind() {
	case 0:
		return e.write([]byte(content), permissions{-1, -1, 0o644}, nil)
	case unix.S_IFREG:
		return e.write([]byte(content), e.permissions(), nil)
	}
	return fmt.Errorf("%s is %s", path, kindName(e.kind()))
}
