package runcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
)

// Documents is SSM's plugin that runs another document as one step: one that the
// command carries, a file that is on the host, or one that it downloads.
type Documents struct{ plugins Plugins }

// Run runs the other document's steps; they print into the output of this one.
func (p Documents) Run(ctx context.Context, t *Task) Outcome {
	in, err := t.Step.Document(t.Carried)
	if err != nil {
		return failed("%v", err)
	}
	if t.depth == document.MaxNesting {
		return failed("documents are nested more than %d levels deep", document.MaxNesting)
	}
	if in.Local {
		return p.runFileWithTimeout(ctx, t, in)
	}

	content, err := t.Carried(document.Documents, in.Path)
	if err != nil {
		return failed("%v", err)
	}
	return p.run(ctx, t, content, in.Parameters)
}

// runFileWithTimeout applies the step's timeout to the download and all nested steps together.
func (p Documents) runFileWithTimeout(ctx context.Context, t *Task, in document.Inner) Outcome {
	timeout, err := t.Step.Timeout()
	if err != nil {
		return failed("%v", err)
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	o := p.runFile(limited, t, in, timeout)
	if limited.Err() != nil && ctx.Err() == nil {
		return Outcome{State: fleet.ExecutionTimedOut, Code: noExitCode, Reason: fmt.Sprintf("timed out after %s", timeout)}
	}
	return o
}

// runFile runs a document from a file, which it downloads first if the step says so.
func (p Documents) runFile(ctx context.Context, t *Task, in document.Inner, timeout time.Duration) Outcome {
	if in.Source != nil {
		in.Path = fmt.Sprintf("document-%d", t.Number)
		in.Source.Destination = in.Path
		quiet := *t
		quiet.Stdout = io.Discard
		if o := download(ctx, &quiet, *in.Source, timeout); o.State != fleet.Success {
			return o
		}
	}
	content, err := localDocument(t, in.Path)
	if err != nil {
		return failed("%v", err)
	}

	// The voters check a command's documents against the sender's permissions, but never see this one.
	fromFile := *t
	fromFile.unchecked = true
	return p.run(ctx, &fromFile, content, in.Parameters)
}

// checkUncheckedReads rejects steps that would let the sender choose which secret a template reads.
// Voters compare such reads with the sender's role, but cannot see a document that is in a file.
func checkUncheckedReads(steps []document.Step) error {
	for i := range steps {
		if steps[i].ParametersMayChooseReads() {
			return fmt.Errorf("step %s: in a document from a file, a template that uses .Parameters or .Item must call param with fixed names; "+
				"store the document with fleet document put", steps[i].Name)
		}
	}
	return nil
}

// run parses a nested document, fills in its parameters, and runs it.
func (p Documents) run(ctx context.Context, t *Task, content []byte, parameters map[string][]string) Outcome {
	d, err := document.Parse(content)
	if err != nil {
		return failed("%v", err)
	}
	if err := document.RefuseHostMarkers(d, parameters); err != nil { // voters cannot check a document in a file
		return failed("%v", err)
	}

	steps, env, err := t.Step.ResolveNested(d, parameters, t.Carried)
	if err != nil {
		return failed("%v", err)
	}
	if t.unchecked && len(parameters) > 0 {
		if err := checkUncheckedReads(steps); err != nil {
			return failed("%v", err)
		}
	}
	return p.runSteps(ctx, t, steps, env)
}

// runSteps runs the steps of a nested document, and combines their outcomes into that of the outer step t.
func (p Documents) runSteps(ctx context.Context, t *Task, steps []document.Step, env []string) Outcome {
	var outcomes []Outcome
	siblings := NewSiblings(steps)
	for i := range steps {
		s := &steps[i]
		if notRun := outcomeWithoutRunning(steps, outcomes, p.plugins.status(s.Action), platform()); notRun != nil {
			outcomes = append(outcomes, *notRun)
			continue
		}
		if ctx.Err() != nil {
			return StoppedOutcome(ctx, noExitCode)
		}

		inner := *t
		inner.Step = s
		inner.Siblings = siblings
		inner.Resumed = t.Resumed && i == 0
		inner.Number = (t.Number+1)*document.MaxSteps + i // distinct from the numbers of all outer steps
		inner.Env = mergeEnv(t.Env, env, runtime.GOOS)
		inner.depth = t.depth + 1

		o := applyExitRules(s, p.plugins.run(ctx, &inner))
		if o.restart {
			return o // after the reboot, the outer step runs again from its start
		}
		if o.State == fleet.Interrupted || o.State == fleet.Cancelled {
			return o
		}
		outcomes = append(outcomes, o)
	}

	whole := documentOutcome(steps, outcomes)

	// A script can end its document early with a special exit code. That must not end the parent too.
	if whole.EndsDocument() {
		whole.Code = 0
	}
	whole.nestedSkip = whole.Skipped
	whole.Skipped = false // the outer step ran, even if all nested steps were skipped
	return whole
}

// localDocument reads a document that an earlier step downloaded or that was already on the host.
func localDocument(t *Task, path string) ([]byte, error) {
	var f io.ReadCloser
	var err error
	switch {
	case !filepath.IsAbs(path):
		f, err = t.Dir.Open(filepath.Join("downloads", path))
	case !t.Account.Own: // the agent would open the file with its own privileges
		return nil, fmt.Errorf("documentPath: a command that runs as %s can only read documents from its own directory", t.Account.Name)
	default:
		f, err = os.Open(path)
	}
	if err != nil {
		return nil, fmt.Errorf("documentPath: %w", err)
	}
	defer f.Close() //nolint:errcheck // only read from
	return bounded.ReadInput("the document", f, document.MaxContent)
}
