package runcmd

import (
	"context"
	"errors"
	"io"
	"os"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// Plugin runs the steps of one action. Run is called from several goroutines
// at once. It returns when everything that the step started and that does not
// outlive it has ended; when ctx ends, it ends the step and answers with
// StoppedOutcome(ctx, code). A plugin that panics fails its step.
type Plugin interface {
	Run(ctx context.Context, t *Task) Outcome
}

// Attended marks a plugin whose steps serve somebody who is connected to this
// agent: they end with it. They last as long as he likes, so they take no
// place of a command, and see Task.Dismissed.
type Attended interface{ Attended() }

// Transactional marks a plugin whose steps must not be left half done.
type Transactional interface {
	// Busy reports whether a process of a command is running that must not be killed.
	Busy(command fleet.CommandID) bool

	// Unfinished reports whether a command began a change that running its step again completes.
	Unfinished(command fleet.CommandID) bool
}

// Plugins are the plugins of a release by action. A nil one exists, but not on
// this platform: its steps are skipped. A step of any other action fails.
type Plugins map[string]Plugin

func (p Plugins) know(action string) knowledge {
	plugin, ok := p[action]
	switch {
	case !ok:
		return pluginUnknown
	case plugin == nil:
		return pluginUnsupported
	}
	return pluginThere
}

// Task is one step that a plugin is to run.
type Task struct {
	Command fleet.CommandID
	Attempt uint32
	Ticket  []byte // ticket.Signed: the quorum's order
	Step    *document.Step
	Number  int // of the step in its document, from 0

	// NoReboot is set when a Transactional step runs again without the reboot that it asked for, and says why.
	NoReboot string

	// Operator sent the command. It may be empty and no signature covers it: use it only in logs.
	Operator fleet.OperatorName

	Account process.Account // that the step is to run as
	Env     []string        // the whole environment of its processes
	Limits  process.Limits  // of the control group of its command, to name them

	// Dir is a directory of this invocation alone, empty at its first step and
	// removed after its last one; DirPath is where it is. It is the account's.
	Dir     *os.Root
	DirPath string

	// Carried finds what the command carries of the fleet's definitions.
	Carried document.Find

	// Space is nil, or an error when the disk is too full to write more; nil does
	// not ask.
	Space func() error

	Stdout, Stderr io.Writer // never fail, and are safe for concurrent use

	// Alone waits until no other command runs on this host, and lets none begin
	// until release is called: for a step that ends the agent, which would cut
	// them off. It fails when another step waits or is alone already.
	Alone func(ctx context.Context) (release func(), err error)

	// Dismissed is closed when another step waits to be alone, for steps of Attended
	// plugins only: these are to end soon.
	Dismissed <-chan struct{}

	// Start starts a process of this step, under its account, and waits for
	// it. An error means that nothing ran.
	Start process.Starter

	secret func(ctx context.Context, name string, version uint32) (string, error)
	depth  int // of documents that run documents
}

// OpenSecrets returns an input with its secrets filled in, and whether it has any. The result
// must stay out of output, errors and process arguments.
func (t *Task) OpenSecrets(ctx context.Context, input string) (opened string, secret bool, err error) {
	texts, secret, err := document.OpenSecrets([]string{input}, func(name string, version uint32) (string, error) {
		if t.secret == nil {
			return "", errors.New("secrets are not available")
		}
		return t.secret(ctx, name, version)
	})
	if err != nil {
		return "", secret, err
	}
	return texts[0], secret, nil
}

// WithSecrets sets the source of the secrets of a task that no Runner made, and returns t.
func (t *Task) WithSecrets(find func(ctx context.Context, name string, version uint32) (string, error)) *Task {
	t.secret = find
	return t
}

// Cancelled reports whether the context of a step ended because an operator cancelled
// its command.
func Cancelled(ctx context.Context) bool {
	cause := context.Cause(ctx)
	return errors.Is(cause, errCancelled) && !errors.Is(cause, errDeparted)
}

// StoppedOutcome is that of a step whose ctx ended: it was cancelled, or this
// host's agent stops.
func StoppedOutcome(ctx context.Context, code int32) Outcome {
	if errors.Is(context.Cause(ctx), errCancelled) {
		return Outcome{State: fleet.Cancelled, Code: code, Reason: "cancelled while it ran"}
	}
	return Outcome{State: fleet.Interrupted, Code: code, Reason: "the agent of this host was stopped while the command ran"}
}
