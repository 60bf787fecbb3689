package resource

// The platform-independent parts of the file actions.

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

const maxSavedFile = 16 << 20 // bytes

// fileInputs are the inputs that the file actions share.
type fileInputs struct {
	path, state, target, owner, group, validate string

	mode           int // -1 leaves it as it is
	service        fileService
	verify, health string // shell commands
	guard          string // "true", "false", or "" to decide by path and service
	diff           bool
}

func readFileInputs(s *step) (f fileInputs, err error) {
	in := &inputReader{s: s}
	in.note(s.checkInputs())

	f.path = in.path("path")
	f.target = in.line("target")
	f.validate = in.line("validate")
	f.state = in.choice("state", "present")

	// Both are false if the input is not set.
	guardOn := in.flag("guard", false)
	guardOff := !in.flag("guard", true)
	if guardOn || guardOff {
		f.guard = strconv.FormatBool(guardOn)
	}

	f.owner = in.line("owner")
	f.group = in.line("group")
	f.mode, err = document.ParseMode(in.line("mode"))
	in.note(err)

	f.service, err = newFileService(in.line("reload"), in.line("restart"))
	in.note(err)
	f.verify = strings.Join(in.texts("verify"), "\n")
	f.health = strings.Join(in.texts("health"), "\n")
	f.diff = in.flag("diff", true)
	in.flag("template", false) // only validated here; document.Resolve acts on it

	if f.path == "" || f.path == "/" {
		in.note(errors.New("input path: expected an absolute path other than /"))
	}
	if runtime.GOOS == "windows" && f.verify+f.health != "" {
		in.note(errors.New("the inputs verify and health are not supported on Windows"))
	}
	return f, in.err
}

// wantedContent returns the content of a fleet:file step.
func (s *step) wantedContent(ctx context.Context) (content, error) {
	switch text, _ := s.Step.Inputs["content"].(string); {
	case s.file.state == "present" || s.file.state == "file":
		return s.inputContent(ctx, "content")
	case s.file.state != "absent" && (text != "" || s.Step.SourcePath() != ""):
		return content{}, errors.New("content requires the state present")
	}
	return content{}, nil
}

// temporaryName returns the name of a file's temporary copy. The name is deterministic, so the
// next change removes a copy left by a crash. It is a dotfile, and include patterns such as
// *.conf do not match it.
func temporaryName(name string) string {
	return ".fleet-" + fleet.Sum([]byte(name)).String()[:16] + "~"
}
