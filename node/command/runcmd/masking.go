package runcmd

// This file masks secrets in what a command reports, before it is stored or streamed.
//
// A command's secrets are those that it has received, and those that a grant lets its account read. No
// other value may be masked: the sender could print guesses, and see which of them is replaced.
//
// A process with a keeper is masked by the keeper, because that writes the output to disk. All other
// output is masked here.

import (
	"context"
	"io"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/system/process"
)

// masking is the state of masking in one run of a document.
type masking struct {
	secrets mask.Set

	mu      sync.Mutex // guards history
	history maskingHistory
}

// maskingHistory is what the next agent needs to continue masking. It is saved, so it has no values.
type maskingHistory struct {
	Received []secretVersion    `msgpack:"r,omitempty"`
	Codes    []fleet.ReasonCode `msgpack:"c,omitempty"` // which streams have had a secret
}

type secretVersion struct {
	Name    string `msgpack:"n"`
	Version uint32 `msgpack:"v"`
}

// Mask replaces values in the output and reasons of this step and later ones. Secrets from OpenSecrets,
// in a process's environment and in sealed input are masked without it.
func (t *Task) Mask(values ...[]byte) {
	if t.masking == nil { // no Runner made the task
		t.masking = &masking{}
	}
	t.masking.secrets.Add(values...)
}

// Masked returns text with the command's secrets replaced.
func (t *Task) Masked(text string) string {
	if t.masking == nil {
		return text
	}
	return t.masking.secrets.Text(text)
}

// Data returns the step's stdout without masking. It is for a report that programs parse, and that has
// no secrets.
func (t *Task) Data() io.Writer {
	w, _ := bypass(t.Stdout)
	return w
}

// startMasking collects the secrets of a job until stop is called. past is nil unless the run resumes.
func (r *Runner) startMasking(ctx context.Context, j *job, past *progress) (stop func()) {
	if past != nil && past.Masking != nil {
		j.masking.note(past.Masking.Codes...)
		for _, s := range past.Masking.Received {
			_, _ = r.receiveSecret(ctx, j, s.Name, s.Version) // the run continues even if a secret is gone
		}
	}

	if r.cfg.WatchSecrets == nil || r.onlyAttended(j) {
		return func() {}
	}
	return r.cfg.WatchSecrets(j.account, j.masking.secrets.Add)
}

// receiveSecret returns a secret for a job, and masks it from now on.
func (r *Runner) receiveSecret(ctx context.Context, j *job, name string, version uint32) (string, error) {
	value, err := r.secret(ctx, name, version)
	if err != nil {
		return "", err
	}

	m := j.masking
	m.secrets.Add([]byte(value))

	m.mu.Lock()
	defer m.mu.Unlock()
	if s := (secretVersion{name, version}); !slices.Contains(m.history.Received, s) {
		m.history.Received = append(m.history.Received, s)
	}
	return value, nil
}

// note records the codes of streams in which a secret was replaced.
func (m *masking) note(codes ...fleet.ReasonCode) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.history.Codes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.history.Codes, codes))))
}

// saved returns the history for a run's progress, or nil if it is empty.
func (m *masking) saved() *maskingHistory {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.history.Received == nil && m.history.Codes == nil {
		return nil
	}
	return new(m.history)
}

// finish masks the texts of a document's outcome, and adds the codes of its masked streams.
func (m *masking) finish(whole Outcome) Outcome {
	whole = m.maskTexts(whole)
	if history := m.saved(); history != nil {
		whole = whole.with(history.Codes...)
	}
	return whole
}

func (m *masking) maskTexts(o Outcome) Outcome {
	o.Reason = m.secrets.Text(o.Reason)
	o.Remark = m.secrets.Text(o.Remark)
	o.Unsupported = m.secrets.Text(o.Unsupported)
	return o
}

// A maskedStream is the Task.Stdout or Task.Stderr of a step that is masked.
type maskedStream struct {
	*mask.Writer
	to   io.Writer
	code fleet.ReasonCode // for the result, if a secret is replaced
}

// callMasked is callPlugin with masked output.
func (r *Runner) callMasked(ctx context.Context, t *Task, stdout, stderr io.Writer) Outcome {
	if r.isAttendedStep(t.Step) {
		t.Stdout, t.Stderr = stdout, stderr
		return r.callPlugin(ctx, t)
	}

	out := t.masking.newStream(stdout, fleet.StdoutMasked)
	defer t.masking.endStream(out)
	errs := t.masking.newStream(stderr, fleet.StderrMasked)
	defer t.masking.endStream(errs)

	t.Stdout, t.Stderr = out, errs
	return t.masking.maskTexts(r.callPlugin(ctx, t)) // before the reason is truncated, which could split a secret
}

func (m *masking) newStream(to io.Writer, code fleet.ReasonCode) *maskedStream {
	return &maskedStream{Writer: m.secrets.NewWriter(to), to: to, code: code}
}

func (m *masking) endStream(s *maskedStream) {
	_ = s.Flush() // a step's streams never fail
	if s.Masked() {
		m.note(s.code)
	}
}

// runKept runs a process whose keeper masks its output. Masking that again could change its size, which
// must match the keeper's count.
func (m *masking) runKept(ctx context.Context, run process.Starter, spec process.Spec) (process.Exit, error) {
	var stdoutCode, stderrCode fleet.ReasonCode
	spec.Secrets = &m.secrets
	spec.Stdout, stdoutCode = bypass(spec.Stdout)
	spec.Stderr, stderrCode = bypass(spec.Stderr)

	exit, err := run(ctx, spec)
	recordKeeperTotals(spec.Stdout, exit.Stdout)
	recordKeeperTotals(spec.Stderr, exit.Stderr)
	if exit.Stdout.Masked {
		m.note(stdoutCode)
	}
	if exit.Stderr.Masked {
		m.note(stderrCode)
	}
	return exit, err
}

// bypass returns the destination of a stream, without masking, and the stream's code.
func bypass(w io.Writer) (io.Writer, fleet.ReasonCode) {
	s, ok := w.(*maskedStream)
	if !ok {
		return w, fleet.StderrMasked // plugins use their own writers for diagnostics
	}
	_ = s.Flush() // keeps the order of the output
	return s.to, s.code
}
