// Package window validates maintenance windows and change freezes, and computes when a
// window is due. It reads no clock, so every voter gets the same answers.
package window

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/wire"
)

// Limits of a window.
const (
	MinDuration = time.Minute
	MaxDuration = 24 * time.Hour
	MaxTasks    = 20
	MaxTargets  = 100
	MaxWindows  = 1000 // in a fleet

	minDelivery    = 30 * time.Second
	maxDescription = 1024
)

var namePattern = lazyregexp.New(`^[a-zA-Z0-9_][a-zA-Z0-9_.-]{0,127}$`)

// CheckName accepts the name of a window, freeze, task or target.
func CheckName(name string) error {
	if !namePattern.MatchString(name) {
		return fleet.Errorf(fleet.Invalid, "invalid name %.140q: expected 1 to 128 letters, digits and _.-, not starting with . or -", name)
	}
	return nil
}

// Encode returns the stored form of a window or freeze.
func Encode[T fleet.Window | fleet.Freeze](v *T) ([]byte, error) { return json.Marshal(v) }

// Parse reads and validates the stored form of a window, except for its schedule, which
// CalendarOf validates. Errors name the field.
func Parse(content []byte) (*fleet.Window, error) {
	w := new(fleet.Window)
	if err := decode(content, w, document.MaxContent); err != nil {
		return nil, err
	}
	return w, Check(w)
}

// MaxRolloutContent limits a window that runs once and is not stored. A patch installation has the versions
// and dates of its packages in it.
const MaxRolloutContent = 160 << 10

// ParseFor is like Parse, but also accepts such a window. It adds a target with the IDs in hosts, unless that is empty.
func ParseFor(content []byte, hosts []string) (*fleet.Window, error) {
	w := new(fleet.Window)
	if err := decode(content, w, MaxRolloutContent); err != nil {
		return nil, err
	}
	if len(hosts) > 0 {
		ids := make([]fleet.NodeID, len(hosts))
		for i, id := range hosts {
			ids[i] = fleet.NodeID(id)
		}
		w.Targets = append(w.Targets, fleet.WindowTarget{InstanceIds: ids})
	}
	return w, Check(w)
}

func decode(content []byte, to any, limit int) error {
	if len(content) > limit {
		return fleet.Errorf(fleet.TooLarge, "%d bytes exceed the limit of %d", len(content), limit)
	}
	if err := wire.StrictJSON(content, to); err != nil {
		return fleet.Errorf(fleet.Invalid, "invalid content: %v", err)
	}
	return nil
}

// FieldError is a problem with one field of a window, such as "Cutoff" or "task patch: MaxErrors".
type FieldError struct {
	Field string
	Err   error
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Err.Error() }
func (e *FieldError) Unwrap() error { return e.Err }

// Fields yields each field that an error's text starts with, and the text after it. It also
// works for a FieldError that has crossed the API.
func Fields(err error) iter.Seq2[string, string] {
	return func(yield func(field, rest string) bool) {
		text := err.Error()
		for {
			field, rest, more := strings.Cut(text, ": ")
			if !yield(field, rest) || !more {
				return
			}
			text = rest
		}
	}
}

// InField returns err as a problem with a field, or nil if err is nil.
func InField(field string, err error) error {
	if err == nil {
		return nil
	}
	return &FieldError{field, err}
}

func invalid(field, format string, args ...any) error {
	return InField(field, fleet.Errorf(fleet.Invalid, format, args...))
}

// Check validates a window, except for its schedule.
func Check(w *fleet.Window) error {
	duration, err := parseDurationIn("Duration", w.Duration, MinDuration, MaxDuration)
	if err != nil {
		return err
	}
	cutoff, err := parseDurationIn("Cutoff", cmp.Or(w.Cutoff, "0s"), 0, MaxDuration)
	if err != nil {
		return err
	}
	if cutoff >= duration {
		return invalid("Cutoff", "%s must be shorter than the duration of %s", w.Cutoff, w.Duration)
	}

	switch {
	case len(w.Description) > maxDescription:
		return invalid("Description", "%d bytes exceed the limit of %d", len(w.Description), maxDescription)
	case len(w.Tasks) > MaxTasks:
		return invalid("Tasks", "%d tasks exceed the limit of %d", len(w.Tasks), MaxTasks)
	}
	if err := checkWindowTargets(w.Targets); err != nil {
		return InField("Targets", err)
	}

	for i := range w.Tasks {
		t := &w.Tasks[i]
		if err := CheckName(t.Name); err != nil {
			return InField(fmt.Sprintf("task %d: Name", i+1), err)
		}
		if slices.ContainsFunc(w.Tasks[:i], func(other fleet.WindowTask) bool { return other.Name == t.Name }) {
			return invalid("Tasks", "two tasks are named %s", t.Name)
		}
		if err := checkTask(w, t); err != nil {
			return InField("task "+t.Name, err)
		}
	}
	return nil
}

// parseDurationIn parses the duration in a field, which must be from least to most.
func parseDurationIn(field, text string, least, most time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least || d > most {
		shortest := strings.Replace(least.String(), "m0s", "m", 1) // "1m0s" becomes "1m"
		return 0, invalid(field, "invalid value %.40q: expected a duration from %s to 24h, such as 90m", text, shortest)
	}
	return d, nil
}

// validDuration returns a duration that Check has accepted; an empty one is 0.
func validDuration(text string) time.Duration {
	d, _ := time.ParseDuration(text)
	return d
}

// StartWithin returns the time from the start of a valid window to its cutoff.
func StartWithin(w *fleet.Window) time.Duration {
	return validDuration(w.Duration) - validDuration(w.Cutoff)
}

// Delivery returns how long a valid task waits for offline hosts; 0 skips them.
func Delivery(t *fleet.WindowTask) time.Duration { return validDuration(t.DeliverWithin) }

// checkTaskKind checks that a task runs exactly one thing, and has only the fields that apply to it.
func checkTaskKind(t *fleet.WindowTask) error {
	name, _ := fleet.CutSelector(document.NameOf(t.Document)) // without a version
	switch {
	case countNonEmpty(strings.TrimSpace(t.Script), t.Document, t.Patch, t.Runbook) != 1:
		return fleet.Errorf(fleet.Invalid, "specify exactly one of Script, Document, Patch and Runbook")
	case t.Patch != "" && t.Patch != fleet.PatchScan && t.Patch != fleet.PatchInstall:
		return invalid("Patch", "invalid value %.40q: expected Scan or Install", t.Patch)
	case document.NeedsClient(name):
		return invalid("Document", "%s cannot run unattended", name)
	}

	// A runbook's own steps send its commands. It receives hosts only through its TargetParameter.
	hasCommandOptions := t.RunAs != "" || t.DeliverWithin != "" || t.Canary != 0 || t.CanaryHosts != nil
	switch {
	case t.Runbook == "" && t.TargetParameter != "":
		return invalid("TargetParameter", "it requires Runbook")
	case t.Runbook != "" && hasCommandOptions:
		return invalid("Runbook", "RunAs, DeliverWithin and canaries do not apply to it: use its steps, or MaxConcurrency 1")
	case t.Runbook != "" && t.TargetParameter == "" && len(t.Targets) > 0:
		return invalid("Targets", "a Runbook with targets requires a TargetParameter")
	}

	if !hasValidVersionChoice(t) {
		return invalid("FollowDocuments", "it and Pinned require a Document or Runbook, and exclude each other")
	}
	return checkShorthands(t)
}

func countNonEmpty(texts ...string) (count int) {
	for _, text := range texts {
		if text != "" {
			count++
		}
	}
	return count
}

// hasValidVersionChoice reports whether Pinned and FollowDocuments fit a task. It can either pin
// the versions of its documents or follow their current ones, and only if it names a document or runbook.
func hasValidVersionChoice(t *fleet.WindowTask) bool {
	pinned := len(t.Pinned) > 0
	switch {
	case pinned && t.FollowDocuments:
		return false
	case pinned || t.FollowDocuments:
		return t.Document != "" || t.Runbook != ""
	}
	return true
}

// checkShorthands checks the fields that set parameters of the script or patch document. Like
// names the hosts whose package versions to match, and Via the peers that supply the packages.
func checkShorthands(t *fleet.WindowTask) error {
	setsCommandsTwice := t.Script != "" && t.Parameters["commands"] != nil
	setsOperationTwice := t.Patch != "" && t.Parameters["Operation"] != nil
	switch {
	case t.Baseline != "" && t.Patch == "":
		return invalid("Baseline", "it requires Patch")
	case setsCommandsTwice || setsOperationTwice:
		return invalid("Parameters", "Script sets commands, and Patch sets Operation")
	case t.Like != nil && (t.Patch != fleet.PatchInstall || t.Parameters["Like"] != nil):
		return invalid("Like", "it requires Patch: Install, and replaces the parameter Like")
	case t.Via != nil && (t.Patch == "" || t.Parameters["Via"] != nil):
		return invalid("Via", "it requires Patch, and replaces the parameter Via")
	}
	return nil
}

func checkTask(w *fleet.Window, t *fleet.WindowTask) error {
	if err := checkTaskKind(t); err != nil {
		return err
	}

	needsHosts := t.Runbook == "" || t.TargetParameter != ""
	canariesTwice := t.Canary > 0 && t.CanaryHosts != nil
	switch {
	case t.Priority < 0:
		return invalid("Priority", "it cannot be negative")
	case t.Canary < 0 || canariesTwice:
		return invalid("Canary", "specify either a positive number or CanaryHosts")
	case !slices.Contains([]string{"", fleet.ContinueTask, fleet.CancelTask}, t.CutoffBehavior):
		return invalid("CutoffBehavior", "invalid value %.40q: expected %s or %s", t.CutoffBehavior, fleet.ContinueTask, fleet.CancelTask)
	case needsHosts && len(t.Targets)+len(w.Targets) == 0:
		return invalid("Targets", "neither the task nor the window selects hosts")
	}

	if t.DeliverWithin != "" {
		if _, err := parseDurationIn("DeliverWithin", t.DeliverWithin, minDelivery, MaxDuration); err != nil {
			return err
		}
	}
	for field, hosts := range OtherHosts(t) {
		if err := checkTarget(hosts); err != nil {
			return InField(field, err)
		}
	}

	if t.MaxConcurrency != "" {
		if err := fleet.CheckConcurrency(t.MaxConcurrency); err != nil {
			return InField("MaxConcurrency", err)
		}
	}
	if t.MaxErrors != "" {
		if err := fleet.CheckMaxErrors(t.MaxErrors); err != nil {
			return InField("MaxErrors", err)
		}
	}
	return InField("Targets", checkTaskTargets(t.Targets, w))
}
