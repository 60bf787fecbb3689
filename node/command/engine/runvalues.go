package engine

// This file resolves the references in a runbook, such as {{ Version }}. The form of a name shows
// what it refers to:
//
//	Version          a parameter of the runbook
//	variable:Count   a variable
//	build.Output     an output of the step "build"
//	global:DATE      a system variable
//	ssm:/app/port    a parameter in the fleet's parameter store
//
// The first three are stored as JSON in the record of the run, r.e.Run.Values. The others are
// evaluated when they are read.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
)

// valueOf converts any JSON-encodable value to a runbook.Value. It encodes and decodes v, so that
// the result has the same generic types as a value that was loaded from the record. origin is the
// source that controls the value: a person, the fleet or a host.
func valueOf(v any, origin fleet.Origin) runbook.Value {
	value := runbook.Value{Origin: origin}
	if b, err := json.Marshal(v); err == nil {
		decoder := json.NewDecoder(bytes.NewReader(b))
		decoder.UseNumber()
		_ = decoder.Decode(&value.Data) // it was just encoded
	}
	return value
}

func (r *runbookRun) value(name string) (runbook.Value, bool) {
	if i := slices.IndexFunc(r.e.Run.Values, func(v fleet.RunValue) bool { return v.Name == name }); i >= 0 {
		return runbook.Load(r.e.Run.Values[i]), true
	}
	return runbook.Value{}, false
}

// integer returns a counter, such as the iteration of a loop, or 0 if it is not set.
func (r *runbookRun) integer(name string) int {
	v, _ := r.value(name)
	n, _ := strconv.Atoi(fmt.Sprint(v.Data)) // only the engine writes these
	return n
}

// encodeRunValues returns values by name in their stored form.
func encodeRunValues(values map[string]runbook.Value) (stored []fleet.RunValue, _ error) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		v, err := values[name].Stored(name)
		if err != nil {
			return nil, err
		}
		stored = append(stored, v)
	}
	return stored, nil
}

// set adds or replaces values, or none if they exceed a limit.
func (r *runbookRun) set(values map[string]runbook.Value) error {
	all, err := encodeRunValues(values)
	if err != nil {
		return err
	}
	for _, v := range r.e.Run.Values {
		if _, replaced := values[v.Name]; !replaced {
			all = append(all, v)
		}
	}

	size := 0
	for _, v := range all {
		size += len(v.Name) + len(v.JSON)
	}
	if size > runbook.MaxValues {
		return fleet.Errorf(fleet.TooLarge,
			"the parameters, variables and outputs of the run would total %d bytes; the limit is %d", size, runbook.MaxValues)
	}

	// Several voters compute and sign the record, so its order must be deterministic.
	slices.SortFunc(all, func(a, b fleet.RunValue) int { return strings.Compare(a.Name, b.Name) })
	r.e.Run.Values = all
	return nil
}

func (r *runbookRun) dropOutputs(s *runbook.Step) {
	r.dropValues(func(v fleet.RunValue) bool { return strings.HasPrefix(v.Name, s.Name+".") })
}

// dropValues removes the matching values from a copy of the list, which the stored execution shares.
func (r *runbookRun) dropValues(matches func(fleet.RunValue) bool) {
	r.e.Run.Values = slices.DeleteFunc(slices.Clone(r.e.Run.Values), matches)
}

// scope is the runbook.Scope of a step that starts now.
func (r *runbookRun) scope(name string) (runbook.Value, error) { return r.lookUp(name, r.in.Time) }

// lookUp resolves a name. at is the time for the date variables, in Unix nanoseconds.
func (r *runbookRun) lookUp(name string, at int64) (runbook.Value, error) {
	if v, found := r.value(name); found {
		return v, nil
	}
	if text, found := r.systemVariable(name, time.Unix(0, at).UTC()); found {
		return runbook.Value{Data: text}, nil
	}
	if reference, stored := strings.CutPrefix(name, "ssm:"); stored {
		return r.storedValue(reference)
	}

	// The name must be a missing output of a step, so explain why it is missing. A step has outputs
	// such as an exit code only if it had a single target.
	step, _, _ := strings.Cut(name, ".")
	if last := r.lastStep(step); last != nil {
		n := last.Counts
		targets := n.Succeeded + n.Failed + n.Offline + n.NotStarted
		if targets > 1 {
			return runbook.Value{}, fleet.Errorf(fleet.NotFound, "it has no value, because step %s had several targets", step)
		}
	}
	return runbook.Value{}, fleet.Errorf(fleet.NotFound, "it has no value, because step %s has not run or did not produce it", step)
}

// systemVariable returns the value of one of SSM's Automation system variables.
func (r *runbookRun) systemVariable(name string, now time.Time) (text string, found bool) {
	switch name {
	case "global:DATE":
		return now.Format("2006-01-02"), true
	case "global:DATE_TIME":
		return now.Format("2006-01-02_15.04.05"), true
	case "global:REGION":
		return ssm.Region, true
	case "global:ACCOUNT_ID":
		return ssm.Account, true
	case "global:AWS_PARTITION":
		return "aws", true
	case "automation:EXECUTION_ID":
		return r.e.ID, true
	}
	return "", false
}

// checkRequesterMayRead applies to a run that waits for the approval of a role. The requester can
// already see the run's values, so they must be allowed to read the parameter without that role.
func (r *runbookRun) checkRequesterMayRead(parameter string) error {
	if r.unapproved == nil || r.e.Approved != nil {
		return nil
	}
	return policy.Of(r.unapproved).Check(policy.Request{Operation: policy.ReadParameters, Name: parameter})
}

// storedValue reads a parameter from the fleet's parameter store.
func (r *runbookRun) storedValue(reference string) (runbook.Value, error) {
	name, _ := fleet.CutSelector(reference)
	if err := r.checkRequesterMayRead(name); err != nil {
		return runbook.Value{}, err
	}

	v, err := r.findReadableDefinition(definition.Parameter, reference)
	if err != nil {
		return runbook.Value{}, err
	}

	// The search falls back from "name" to "/name", and the reverse.
	if err := r.checkRequesterMayRead(v.Name); err != nil {
		return runbook.Value{}, err
	}

	switch v.Attributes[definition.ParameterType] {
	case definition.TypeSecureString:
		return runbook.Value{}, fleet.Errorf(fleet.Invalid, "a runbook cannot read the secret %s", v.Name).
			WithHint("refer to it in a document that a step runs")
	case string(document.StringList):
		return valueOf(strings.Split(string(v.Bytes()), ","), fleet.FromFleet), nil
	}
	return valueOf(string(v.Bytes()), fleet.FromFleet), nil
}

// FormatRunValues returns the values of a run whose names keep accepts, formatted for the API.
// keep also returns the name under which each value is listed.
func FormatRunValues(progress *fleet.Run, keep func(name string) (as string, ok bool)) map[string][]string {
	texts := map[string][]string{}
	for _, v := range progress.Values {
		if name, ok := keep(v.Name); ok {
			texts[name] = runbook.Load(v).Texts()
		}
	}
	return texts
}
