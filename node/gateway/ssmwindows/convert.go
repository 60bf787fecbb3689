package ssmwindows

import (
	"cmp"
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/targeting"
	"fleet/node/spec/notification"
	"fleet/node/ssm"
)

// A ConvertedTask comes with those warnings of RegisterTaskWithMaintenanceWindow that need no document.
type ConvertedTask struct {
	Task         *fleet.WindowTask
	Destinations notification.Destinations
	Notes        []string
}

// ConvertTask translates a task that was exported from AWS. It does not contact a fleet, so hosts
// are not resolved and documents are not pinned. targetNames has the window's targets, by AWS's ID.
func ConvertTask(exported *model.GetMaintenanceWindowTaskResult, targetNames map[string]string) (*ConvertedTask, error) {
	t, err := convertTask(exported, targetNames)
	if err != nil {
		return nil, err
	}

	reference, parameters := runspec.CommandOf(t)
	name, _ := fleet.CutSelector(reference)
	notes := append(taskNotes(t, exported), runspec.PatchNotes(name, parameters)...)
	return &ConvertedTask{Task: t, Destinations: taskDestinations(t, exported), Notes: notes}, nil
}

func convertTask(exported *model.GetMaintenanceWindowTaskResult, targetNames map[string]string) (*fleet.WindowTask, error) {
	if exported.TaskType != typeRunCommand && exported.TaskType != typeAutomation {
		return nil, awserr.Unsupported("the task type %s", exported.TaskType)
	}

	t := &fleet.WindowTask{
		Name:           cmp.Or(exported.Name, defaultTaskName(exported.TaskArn)),
		Priority:       exported.Priority,
		CutoffBehavior: exported.CutoffBehavior,
	}
	if _, err := translateAction(t, new(ssmTask), exported); err != nil {
		return nil, err
	}
	if runspec.HasShortTimeout(runspec.CommandOf(t)) {
		t.Parameters = runspec.WithTimeout(t.Parameters)
	}

	if isTargetless(t) {
		if len(exported.Targets) > 0 {
			return nil, awserr.Unsupported("an %s task with Targets whose runbook does not get their IDs", typeAutomation)
		}
		return t, nil
	}

	targets, err := convertTaskTargets(exported.Targets, targetNames)
	if err != nil {
		return nil, err
	}
	t.Targets = targets
	t.MaxConcurrency = exported.MaxConcurrency
	t.MaxErrors = exported.MaxErrors
	return t, nil
}

// convertTaskTargets never returns an empty list, which would mean all targets of the window.
func convertTaskTargets(exported []ssm.Target, targetNames map[string]string) ([]fleet.WindowTarget, error) {
	var references []fleet.WindowTarget
	for _, target := range exported {
		if target.Key != targeting.WindowTargetsKey {
			// The task selects its own hosts. FromSSM rejects a mix of both forms.
			own, err := targeting.FromSSM(exported)
			return []fleet.WindowTarget{own}, err
		}

		for _, id := range target.Values {
			name, imported := targetNames[id]
			if !imported {
				return nil, fmt.Errorf("its target %.100s was not imported", id)
			}
			references = append(references, fleet.WindowTarget{Name: name})
		}
	}

	if len(references) == 0 {
		return nil, errors.New("it has no targets")
	}
	return references, nil
}
