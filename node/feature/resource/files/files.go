// Package files implements the actions fleet:file, fleet:line, fleet:block and fleet:tree.
//
// Consecutive steps that name the same service form a transaction: the service reads all of their
// changes, or the guard rolls all of them back. Secrets in the files are masked in diffs, and in the
// output of checks.
package files

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/feature/resource/accounts"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/services"
)

// Actions are the file actions on one host.
type Actions struct {
	Host     converge.Host
	Guard    *guard.Guard
	Services *services.Manager // reloads and starts the service that reads a file
	Accounts accounts.Database // looks up owners and groups
	Values   Values
	Waits    Waits
}

// Waits are how long a transaction observes its service.
type Waits struct {
	Reload time.Duration // how long a service must survive a reload, which can be a mere signal
	Health time.Duration // how long a failing health command is retried
}

// DefaultWaits returns the Waits for real services.
func DefaultWaits() Waits { return Waits{Reload: time.Second, Health: 10 * time.Second} }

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

func readFileInputs(s *fileStep) (f fileInputs, err error) {
	in := s.step.InputReader()
	in.Note(s.step.CheckInputs())

	f.path = in.Path("path")
	f.target = in.Line("target")
	f.validate = in.Line("validate")
	f.state = in.Choice("state", "present")

	// Both are false if the input is not set.
	guardOn := in.Flag("guard", false)
	guardOff := !in.Flag("guard", true)
	if guardOn || guardOff {
		f.guard = strconv.FormatBool(guardOn)
	}

	f.owner = in.Line("owner")
	f.group = in.Line("group")
	f.mode, err = document.ParseMode(in.Line("mode"))
	in.Note(err)

	f.service, err = newFileService(in.Line("reload"), in.Line("restart"))
	in.Note(err)
	f.verify = strings.Join(in.Texts("verify"), "\n")
	f.health = strings.Join(in.Texts("health"), "\n")
	f.diff = in.Flag("diff", true)
	in.Flag("template", false) // only validated here; document.Resolve acts on it

	if f.path == "" || f.path == "/" {
		in.Note(errors.New("input path: expected an absolute path other than /"))
	}
	if runtime.GOOS == "windows" && f.verify+f.health != "" {
		in.Note(errors.New("the inputs verify and health are not supported on Windows"))
	}
	return f, in.Err()
}

// wantedContent returns the content of a fleet:file step.
func (s *fileStep) wantedContent(ctx context.Context) (content, error) {
	switch text, _ := s.step.Step.Inputs["content"].(string); {
	case s.state == "present" || s.state == "file":
		return s.inputContent(ctx, "content")
	case s.state != "absent" && (text != "" || s.step.Step.SourcePath() != ""):
		return content{}, errors.New("content requires the state present")
	}
	return content{}, nil
}
