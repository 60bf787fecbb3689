package ssmview

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/personname"
	"fleet/node/lib/wire"
	"fleet/node/spec/unsealed"
	"fleet/node/ssm"
)

const (
	stageExecuting = "Executing"
	stageComplete  = "Complete"
)

// Command returns a command with its counts. Its parameters can have unsealed input.
func Command(c *fleet.Command) ssm.Command { return commandWith(c, parametersOf(c)) }

// RedactedCommand is Command without unsealed input.
func RedactedCommand(c *fleet.Command) ssm.Command {
	parameters, _ := unsealed.Redact(c.DocumentName, parametersOf(c))
	return commandWith(c, parameters)
}

func parametersOf(c *fleet.Command) map[string][]string {
	var parameters wire.StringMap
	if wire.Unmarshal(c.Parameters, &parameters) != nil {
		return nil
	}
	return parameters
}

func commandWith(c *fleet.Command, parameters map[string][]string) ssm.Command {
	status, details := c.Status()
	v := ssm.Command{
		CommandId:         string(c.ID),
		DocumentName:      c.DocumentName,
		DocumentVersion:   c.DocumentVersion,
		Comment:           c.Comment,
		RequestedDateTime: ssm.TimeOf(c.Created),
		ExpiresAfter:      ssm.TimeOf(c.Expires),
		Status:            status,
		StatusDetails:     details,
		MaxConcurrency:    c.MaxConcurrency,
		MaxErrors:         c.MaxErrors,
		TargetCount:       len(c.Targets),
		TimeoutSeconds:    int(c.DeliverySeconds),
		Operator:          string(c.Operator),
		RunAs:             c.RunAs,
		ExecutionId:       c.Execution,
		Notify:            c.Notify,
		ServiceRole:       c.ServiceRole,
		Destinations:      c.Destinations,
	}
	if c.Personal != nil {
		v.PersonalAccount = c.AccountName()
	}

	maps.DeleteFunc(parameters, func(name string, _ []string) bool { return document.IsCarried(name) })
	if len(parameters) > 0 {
		v.Parameters = parameters
	}

	for _, t := range c.Selectors {
		v.Targets = append(v.Targets, ssm.Target(t))
	}
	if len(c.Selectors) == 0 {
		for _, id := range c.Targets {
			v.InstanceIds = append(v.InstanceIds, string(id))
		}
	}

	for s, n := range c.Counts {
		st := fleet.InvocationState(s)
		if st.Final() {
			v.CompletedCount += int(n)
		}
		if st.IsError() {
			v.ErrorCount += int(n)
		}
		if st == fleet.DeliveryTimedOut {
			v.DeliveryTimedOutCount += int(n)
		}
		if st == fleet.Undeliverable {
			v.UndeliverableCount += int(n)
		}
	}
	return v
}

// Recounted returns a copy of c reduced to the given targets, with counts recomputed from
// their invocations, rows. Invocation indexes do not match the reduced target list.
func Recounted(c *fleet.Command, targets []fleet.NodeID, rows []fleet.Invocation) *fleet.Command {
	cmd := *c
	cmd.Targets = targets
	cmd.Counts = make([]uint32, len(c.Counts))
	cmd.Silent = 0

	for i := range rows {
		inv := &rows[i]
		cmd.Counts[inv.State]++
		if inv.Released != 0 && inv.State == fleet.DeliveryTimedOut && inv.Has(fleet.HostSilent) {
			cmd.Silent++
		}
	}

	if cmd.Unfinished() == 0 {
		cmd.Ended = cmp.Or(cmd.Ended, cmd.Created) // only used to tell that it has ended
	}
	return &cmd
}

// Invocation returns an invocation without its plugins. name is the host's name.
func Invocation(c *fleet.Command, row *fleet.Invocation, name string) ssm.CommandInvocation {
	var codes []string
	for _, code := range row.ReasonCodes {
		codes = append(codes, string(code))
	}

	return ssm.CommandInvocation{
		CommandId:         string(c.ID),
		InstanceId:        string(c.Targets[row.Index]),
		InstanceName:      name,
		Comment:           c.Comment,
		DocumentName:      c.DocumentName,
		DocumentVersion:   c.DocumentVersion,
		RequestedDateTime: ssm.TimeOf(c.Created),
		Status:            row.State.Status(),
		StatusDetails:     row.State.Details(),
		TraceOutput:       row.Reason,
		ReasonCodes:       codes,
		CommandPlugins:    []ssm.CommandPlugin{},
		ServiceRole:       c.ServiceRole,
	}
}

// InvocationResult returns the outcome of a whole invocation, without output.
func InvocationResult(c *fleet.Command, row *fleet.Invocation) *ssm.GetCommandInvocationResult {
	return &ssm.GetCommandInvocationResult{
		CommandId:              string(c.ID),
		InstanceId:             string(c.Targets[row.Index]),
		Comment:                c.Comment,
		DocumentName:           c.DocumentName,
		DocumentVersion:        c.DocumentVersion,
		ResponseCode:           int(row.Code),
		Status:                 row.State.Status(),
		StatusDetails:          row.State.Details(),
		ExecutionStartDateTime: ssm.ISO(row.Started),
		ExecutionEndDateTime:   ssm.ISO(row.Ended),
		ExecutionElapsedTime:   Elapsed(row.Started, row.Ended),
	}
}

// Elapsed returns a duration in ISO 8601, as seconds with milliseconds.
func Elapsed(from, to int64) string {
	if from == 0 || to < from {
		return ""
	}
	return fmt.Sprintf("PT%.3fS", time.Duration(to-from).Seconds())
}

const maxFilters = 5

type predicate = func(cmd *fleet.Command, status string) bool

// CommandFilter returns a predicate over a command and a status, either the command's or an
// invocation's. ExecutionStage is accepted only if stages is set, and ssm.PersonFilter only if
// peopleOf is not nil.
func CommandFilter(
	filters []ssm.CommandFilter, stages bool, peopleOf func(*fleet.Command) []fleet.OperatorName,
) (func(cmd *fleet.Command, status string) bool, error) {
	if len(filters) > maxFilters {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidFilterKey, "%d filters exceed the limit of %d", len(filters), maxFilters)
	}

	var all []predicate
	for _, f := range filters {
		keep, err := parseFilter(f, stages, peopleOf)
		if err != nil {
			return nil, err
		}
		all = append(all, keep)
	}

	return func(cmd *fleet.Command, status string) bool {
		for _, keep := range all {
			if !keep(cmd, status) {
				return false
			}
		}
		return true
	}, nil
}

// parseFilter returns the predicate for one of CommandFilter's filters.
func parseFilter(f ssm.CommandFilter, stages bool, peopleOf func(*fleet.Command) []fleet.OperatorName) (predicate, error) {
	switch {
	case f.Key == "InvokedAfter" || f.Key == "InvokedBefore":
		at, err := ssm.ParseISO(f.Value)
		if err != nil || !strings.HasSuffix(f.Value, "Z") {
			return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidFilterValue,
				"invalid %s %.40q: expected a time such as 2026-07-07T00:00:00Z", f.Key, f.Value)
		}

		// Compare times, because a bound such as the year 9999 does not fit in nanoseconds.
		if f.Key == "InvokedAfter" {
			return func(cmd *fleet.Command, _ string) bool { return time.Unix(0, cmd.Created).After(at) }, nil
		}
		return func(cmd *fleet.Command, _ string) bool { return time.Unix(0, cmd.Created).Before(at) }, nil

	case f.Key == "Status":
		return func(_ *fleet.Command, status string) bool { return status == f.Value }, nil

	case f.Key == "DocumentName":
		return func(cmd *fleet.Command, _ string) bool { return cmd.DocumentName == f.Value }, nil

	case f.Key == "Operator": // a fleet extension
		return func(cmd *fleet.Command, _ string) bool { return string(cmd.Operator) == f.Value }, nil

	case f.Key == ssm.PersonFilter && peopleOf != nil:
		return func(cmd *fleet.Command, _ string) bool {
			return personname.MatchesAny(peopleOf(cmd), f.Value)
		}, nil

	case f.Key == "ExecutionStage" && stages:
		if f.Value != stageExecuting && f.Value != stageComplete {
			return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidFilterValue, "ExecutionStage must be %s or %s, not %.40q",
				stageExecuting, stageComplete, f.Value)
		}
		wantOpen := f.Value == stageExecuting
		return func(cmd *fleet.Command, _ string) bool { return cmd.Open() == wantOpen }, nil
	}
	return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidFilterKey, "unsupported command filter %.40q", f.Key)
}
