package resource

// The platform-independent parts of fleet:file.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"

	"fleet/node/document"
	"fleet/node/fleet"
)

const maxSavedFile = 16 << 20 // bytes

// fileInputs are the inputs of fleet:file.
type fileInputs struct {
	path, state, target, owner, group, validate string

	content *string // may contain secret references; nil keeps the current content
	mode    int     // -1 leaves it as it is
	service fileService
	guard   string // "true", "false", or "" to decide by path and service
}

func readFileInputs(s *step) (f fileInputs, err error) {
	in := &inputReader{s: s}
	in.note(s.checkInputs())
	f.path, f.target, f.validate = in.path("path"), in.line("target"), in.line("validate")
	f.state = in.choice("state", "present")
	if on, off := in.flag("guard", false), !in.flag("guard", true); on || off {
		f.guard = strconv.FormatBool(on)
	}
	f.owner, f.group = in.line("owner"), in.line("group")
	f.mode, err = document.ParseMode(in.line("mode"))
	in.note(err)
	f.service, err = newFileService(in.line("reload"), in.line("restart"))
	in.note(err)
	switch content, isText := s.Step.Inputs["content"].(string); {
	case f.path == "" || f.path == "/":
		in.note(errors.New("input path: expected an absolute path other than /"))
	case !isText && s.Step.Inputs["content"] != nil:
		in.note(errors.New("input content: expected text; put it in quotes"))
	case isText && (f.state == "present" || f.state == "file"):
		f.content = &content
	case content != "" && f.state != "absent":
		in.note(errors.New("input content requires the state present"))
	}
	return f, in.err
}

// openContent returns the wanted content, or nil, and whether it has a secret.
func (f fileInputs) openContent(ctx context.Context, s *step) (content []byte, secret bool, err error) {
	if f.content == nil {
		return nil, false, nil
	}
	text, secret, err := s.OpenSecrets(ctx, *f.content)
	return append([]byte{}, text...), secret, err
}

// lockFile locks a path. If guarded is set, it acquires the guard first.
func (s *step) lockFile(ctx context.Context, path string, guarded bool) (release func(), err error) {
	releaseGuard := func() {}
	if guarded {
		if releaseGuard, err = s.guard.hold(ctx, s); err != nil {
			return nil, err
		}
	}
	unlock, err := lockResource(ctx, path)
	if err != nil {
		releaseGuard()
		return nil, err
	}
	return func() { unlock(); releaseGuard() }, nil
}

// temporaryName returns the name of a file's temporary copy. The name is deterministic, so the
// next change removes a copy left by a crash. It is a dotfile, and include patterns such as
// *.conf do not match it.
func temporaryName(name string) string {
	return ".fleet-" + fleet.Sum([]byte(name)).String()[:16] + "~"
}

// A fileWriter prepares a file change, and then calls the around callback with a function that
// commits it. This lets the caller run code before and after the commit.
type fileWriter func(around func(commit func() error) error) error

// changeFile applies a change, and then the reload.
func (v fileService) changeFile(ctx context.Context, s *step, path, what string, apply fileWriter) error {
	err := s.change(what, func() error {
		return apply(func(commit func() error) error {
			if err := v.markPending(s, path); err != nil {
				return err
			}
			return commit()
		})
	})
	if err != nil {
		return err
	}
	if s.check {
		return v.change(ctx, s)
	}
	return v.finish(ctx, s, path)
}

// changeGuarded applies a change and its reload as one unit, under the guard. No reload is
// left pending, because the guard rolls back an interrupted change.
func (v fileService) changeGuarded(ctx context.Context, s *step, what string, save func() (undo, error), apply fileWriter) error {
	reload, err := v.due(ctx, s)
	if err != nil {
		return err
	}
	if reload {
		what += ", " + v.String()
	}
	return s.change(what, func() error {
		u, err := save()
		if err != nil {
			return err
		}
		if reload && runtime.GOOS != "linux" {
			u.Restart = v.unit
		} else if reload {
			u.Commands = append(u.Commands, []string{"systemctl", "daemon-reload"},
				[]string{"systemctl", "reset-failed", "--", v.unit}, []string{"systemctl", v.command(), "--", v.unit})
		}
		return apply(func(commit func() error) error {
			// The inputs are safe to use as the ID: they contain each secret's name and version, but not
			// its value.
			return s.guard.protect(ctx, s, guarded{ID: fmt.Sprint(s.Step.Inputs), Undo: u}, func() error {
				if err := commit(); err != nil || !reload {
					return err
				}
				return v.apply(ctx, s, true)
			})
		})
	})
}
