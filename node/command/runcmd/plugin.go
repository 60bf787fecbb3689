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

// Plugin runs the steps of one action. Run is called concurrently. It returns once everything
// that the step started has ended, except processes meant to outlive it. If ctx is done, it
// stops the step and returns StoppedOutcome(ctx, code). A panic fails the step.
type Plugin interface {
	Run(ctx context.Context, t *Task) Outcome
}

// Attended marks a plugin whose steps serve a client connected to this agent, and so end with
// the agent. They last as long as the client wants, so they use no concurrency slot and must
// watch Task.Dismissed. Task.Dir may be nil.
type Attended interface{ Attended() }

// Transactional marks a plugin whose steps must not be left half done.
type Transactional interface {
	// Busy reports whether a process of a command is running that must not be killed.
	Busy(command fleet.CommandID) bool

	// Unfinished reports whether a command began a change that running its step again completes.
	Unfinished(command fleet.CommandID) bool
}

// Plugins maps actions to plugins. A nil value means that the plugin is not available on this
// platform, and its steps are skipped. Steps with an unlisted action fail.
type Plugins map[string]Plugin

func (p Plugins) status(action string) pluginStatus {
	plugin, ok := p[action]
	switch {
	case !ok:
		return pluginUnknown
	case plugin == nil:
		return pluginUnsupported
	}
	return pluginAvailable
}

// Task is one step that a plugin is to run.
type Task struct {
	Command fleet.CommandID
	Attempt uint32
	Ticket  []byte // encoded ticket.Signed that authorizes the command
	Step    *document.Step
	Number  int // zero-based index of the step in its document

	Siblings Siblings
	Resumed  bool // the step started a process before the agent restarted
	Canary   bool // the host is among the first to try a change of an association

	// Association is the association that the step belongs to, in a local run or a rollout. PortRules
	// then returns the rules of all its steps for this host; see document.Inspection.PortRules.
	Association string
	PortRules   func() []string

	// NoReboot is set when a Transactional step runs again without the reboot that it asked for, and says why.
	NoReboot string

	// Operator sent the command. It may be empty and no signature covers it: use it only in logs.
	Operator fleet.OperatorName

	Account process.Account // the account to run as
	Env     []string        // complete environment of the step's processes
	Limits  process.Limits  // the command's cgroup limits, for messages

	// Dir is the invocation's private directory, owned by Account. It is empty before the first
	// step and removed after the last. DirPath is its path.
	Dir     *os.Root
	DirPath string

	// Carried looks up the definitions included with the command.
	Carried document.Find

	// Notices are messages for the owner of a personal account, which their session shows.
	Notices []string

	// Tunnels, if set, are the only destinations of a session without a shell.
	Tunnels []string

	// Space returns an error if the disk is too full to write more. It may be nil.
	Space func() error

	Stdout, Stderr io.Writer // never fail, and are safe for concurrent use; see masking.go

	// Exclusive waits until no other command is running on this host, and blocks new ones until
	// release is called. It is for steps that stop the agent, which would interrupt them. It fails
	// if another step holds or is waiting for exclusive access.
	Exclusive func(ctx context.Context) (release func(), err error)

	// Dismissed is closed when another step is waiting for exclusive access. Steps of Attended
	// plugins should then end soon; others ignore it.
	Dismissed <-chan struct{}

	// Start starts a process of this step, under its account, and waits for
	// it. An error means that nothing ran.
	Start process.Starter

	secret  func(ctx context.Context, name string, version uint32) (string, error)
	remark  *firstRemark // nil in a task that no Runner made
	masking *masking     // likewise
	depth   int          // nesting depth of documents

	// unchecked is set within a document that the host read from a file, which no voter has seen.
	unchecked bool
}

// Nested reports whether the step belongs to a document that a step of another one runs.
func (t *Task) Nested() bool { return t.depth > 0 }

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

// StoppedOutcome returns the outcome of a step whose ctx is done, because the command was
// canceled or the agent is stopping.
func StoppedOutcome(ctx context.Context, code int32) Outcome {
	if errors.Is(context.Cause(ctx), errCancelled) {
		return Outcome{State: fleet.Cancelled, Code: code, Reason: "cancelled while it ran"}
	}
	return Outcome{State: fleet.Interrupted, Code: code, Reason: "the agent was stopped while the command was running"}
}
