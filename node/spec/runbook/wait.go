package runbook

// This file evaluates the inputs of steps that wait for a time or for people. The evaluator keeps
// the first error that e.fail reports, so the functions here continue and check it once at the end.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// isoPeriod matches a duration such as P1W2DT3H4M5.5S, and captures its weeks, days, hours, minutes
// and seconds. Each of them is optional.
var isoPeriod = lazyregexp.New(`^P(?:(\d{1,3})W)?(?:(\d{1,4})D)?(?:T(?:(\d{1,5})H)?(?:(\d{1,7})M)?(?:(\d{1,9}(?:\.\d{1,9})?)S)?)?$`)

// Wake returns when an ActionSleep step ends.
func (s *Step) Wake(scope Scope, started time.Time) (time.Time, error) {
	e := &evaluator{scope: scope}
	var wake time.Time
	if s.Inputs["Timestamp"] == nil {
		text, _ := e.scalar(e.selectInput(s.Inputs, "Duration"))
		wake = started.Add(e.parseISODuration(text))
	} else {
		text, _ := e.scalar(e.selectInput(s.Inputs, "Timestamp"))
		var err error
		if wake, err = time.Parse(time.RFC3339, strings.TrimSpace(text)); err != nil {
			e.fail("expected a time with a zone, such as 2030-01-31T22:00:00Z, got %.40q", text)
		}
	}

	if wake.Sub(started) > MaxWait {
		e.fail("a step can wait for at most %d days", MaxWait/(24*time.Hour))
	} else if wake.Before(started) {
		wake = started
	}
	return resultOrError(e, wake)
}

// parseISODuration parses an ISO 8601 duration. Months and years have no fixed length.
func (e *evaluator) parseISODuration(text string) (total time.Duration) {
	upper := strings.ToUpper(strings.TrimSpace(text))
	m := isoPeriod.FindStringSubmatch(upper)
	endsWithoutNumber := upper == "P" || strings.HasSuffix(upper, "T") // the pattern accepts these
	if m == nil || endsWithoutNumber {
		e.fail("expected an ISO 8601 duration, such as PT30S, PT10M or P1DT12H, got %.40q", text)
		return 0
	}

	// Only the seconds can have a fraction. To treat all parts alike, each is parsed as seconds and
	// then scaled: the 3 in PT3H is 3s * 3600. The leading "0" makes an omitted part zero.
	secondsPerUnit := []time.Duration{7 * 24 * 3600, 24 * 3600, 3600, 60, 1} // W, D, H, M, S
	for i, number := range m[1:] {
		seconds, _ := time.ParseDuration("0" + number + "s") // the pattern limits the digits
		total += seconds * secondsPerUnit[i]
	}
	return total
}

const (
	approverLimit = 10
	messageLimit  = 4096 // characters
)

// iamPrincipal matches an IAM ARN, and captures "user" or "role", and the name without its path.
var iamPrincipal = lazyregexp.New(`^arn:[a-z-]+:iam::[^:]*:(user|role)/(?:.*/)?([^/]+)$`)

// Approval returns the approvers and the message of an ActionApprove step.
func (s *Step) Approval(scope Scope) (*fleet.Approvers, string, error) {
	e := &evaluator{scope: scope}
	a := &fleet.Approvers{}

	// An item can list several approvers, as in "alice, role:ops". The list stops growing at one
	// more than the limit, which is enough to reject it below.
	for _, item := range e.items(e.selectInput(s.Inputs, "Approvers")) {
		for text := range strings.SplitSeq(e.evalTrustedScalar(item), ",") {
			name := e.approver(strings.TrimSpace(text))
			if !slices.Contains(a.From, name) && len(a.From) <= approverLimit {
				a.From = append(a.From, name)
			}
		}
	}
	if len(a.From) == 0 || len(a.From) > approverLimit {
		e.fail("expected 1 to %d approvers", approverLimit)
	}

	const defaultApprovals, minApprovals = 1, 1
	a.Required = e.integer(e.selectInput(s.Inputs, "MinRequiredApprovals"), defaultApprovals, minApprovals, approverLimit)
	hasRole := slices.ContainsFunc(a.From, func(name string) bool { return strings.HasPrefix(name, fleet.RolePrefix) })
	if a.Required > len(a.From) && !hasRole { // a role can stand for several people
		e.fail("%d approvals are required, but Approvers names only %d", a.Required, len(a.From))
	}

	message := e.jsonText(e.selectInput(s.Inputs, "Message"))
	message = fmt.Sprintf("%.*s", messageLimit, message) // truncates without splitting a character
	if e.err != nil {
		return nil, "", e.err
	}
	return a, message, nil
}

// approver returns an operator's name, or fleet.RolePrefix and a role.
func (e *evaluator) approver(text string) string {
	if m := iamPrincipal.FindStringSubmatch(text); m != nil {
		text = m[2]
		if m[1] == "role" {
			text = fleet.RolePrefix + text
		}
	}
	if _, err := fleet.ParseOperatorName(strings.TrimPrefix(text, fleet.RolePrefix)); err != nil {
		e.fail("invalid approver %.140q: expected an operator, role:NAME, or the ARN of an IAM user or role", text)
	}
	return text
}
