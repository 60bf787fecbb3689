package folder

import (
	"errors"
	"fmt"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/association"
	"fleet/node/spec/notification"
)

// An association file has the keys of fleet.Association, and the shorter forms that a
// window's task has.
//
//	kind: association
//	Labels: role=web
//	Document: Fleet-Port
//	Parameters: {Port: 23, State: closed}
const kindAssociation = "association"

// AssociationFile is a parsed association file. Host names are not resolved, and documents are
// not pinned.
type AssociationFile struct {
	Name        string // may be empty
	Owner       string // a service account, or empty
	Paused      bool
	Association fleet.Association

	Destinations Destinations

	lines map[string]int // by key
}

// ParseAssociationFile reads an association file in YAML or JSON, or the output of "aws ssm
// describe-association". It checks only the structure.
func ParseAssociationFile(content []byte) (*AssociationFile, error) {
	f := &AssociationFile{lines: map[string]int{}}
	err := parseKind(content, kindAssociation, func(tree *value) error {
		if aws := awsAssociation(tree); aws != nil {
			return f.readAWS(aws)
		}
		return f.read(tree)
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// collectTaskFields returns the keys that an association shares with a task. Their readers only
// copy each pair to the map task, so that readTask can interpret them together.
func collectTaskFields(task *value) fieldTable {
	// Only the names and aliases of these fields are needed, because their readers are replaced.
	var unused fleet.WindowTask
	shared := new(taskReader).fields(&unused).pick(
		"Document", "Script", "Patch", "Parameters", "FollowDocuments", "Pinned", "Baseline", "RunAs",
		"MaxConcurrency", "MaxErrors", "Canary", "CanaryHosts", "Timeout", "Shell", "Env", "Workdir",
		"Runbook", "TargetParameter",
	)
	shared = append(shared, targetFields(&unused.Targets)...)

	for i := range shared {
		shared[i].read = func(key string, v *value) error {
			task.Pairs = append(task.Pairs, datafile.Pair{Key: key, Value: v})
			return nil
		}
	}
	return shared
}

// recordLine wraps a reader so that it saves the line of its key for Locate.
func (f *AssociationFile) recordLine(read keyReader) keyReader {
	return func(key string, v *value) error {
		f.lines[key] = int(v.Line)
		return read(key, v)
	}
}

func (f *AssociationFile) read(tree *value) error {
	a := &f.Association
	task := &value{Kind: datafile.Map}
	shared := collectTaskFields(task)

	own := fieldTable{
		{"kind", ignored},
		{"Name", parseInto(&f.Name, stringOf)},
		{"Description", parseInto(&a.Description, stringOf)},
		{"Owner", parseInto(&f.Owner, stringOf)},
		{"Paused", parseInto(&f.Paused, boolOf)},
		{"Schedule|ScheduleExpression", rejectEmpty(parseInto(&a.Schedule, stringOf))}, // an empty schedule could be meant as "never"
		{"ScheduleTimezone|Timezone", parseInto(&a.ScheduleTimezone, stringOf)},
		{"ScheduleOffset|Offset", parseInto(&a.ScheduleOffset, countOf)},
		{"ApplyOnlyAtCronInterval|OnlyAtSchedule", parseInto(&a.ApplyOnlyAtCronInterval, boolOf)},
		{"SkipDuringFreeze", parseInto(&a.SkipDuringFreeze, boolOf)},
		{"ContinueFrom", parseInto(&a.ContinueFrom, stringOf)},
		{"ComplianceSeverity|Severity", parseInto(&a.ComplianceSeverity, stringOf)},
		{"Mode", parseInto(&a.Mode, stringOf)},
		{"Before", parseInto(&a.Before, hookOf)},
		{"After", parseInto(&a.After, hookOf)},
		{"Health", parseInto(&a.Health, hookOf)},
		{"Destinations", parseInto(&f.Destinations, associationDestinationsOf)},
	}
	fields := append(shared, own...).wrap(f.recordLine)

	var t fleet.WindowTask
	fieldsErr := fields.read(tree) // also fills task
	taskErr := readTask(&t, task)
	if err := errors.Join(fieldsErr, taskErr); err != nil {
		return err
	}

	// If Canary named hosts instead of a count, keep the default count.
	canaryNamesHosts := t.CanaryHosts != nil && get(task, "CanaryHosts") == nil
	countStated := get(task, "Canary") != nil && !canaryNamesHosts
	association.SetTask(a, &t, countStated)
	return nil
}

// hookOf reads a script that is written as one text or as a list of lines. It drops final line
// feeds, as the flags do, so that both store the same association.
func hookOf(key string, v *value) (string, error) {
	lines, err := textsOf(key, v)
	if err != nil {
		return "", err
	}

	script := strings.TrimRight(strings.Join(lines, "\n"), "\n")
	if strings.TrimSpace(script) == "" {
		return "", v.Errorf("%s is empty: write a script, or remove the key", key)
	}
	return script, nil
}

// Locate adds the line to an error that starts with the name of a field.
func (f *AssociationFile) Locate(err error) error {
	// The message can start with several nested fields, separated by colons. Continue past
	// Targets even if it has no line, because a file can have Labels at its top level.
	line := 0
	for field := range strings.SplitSeq(err.Error(), ": ") {
		if f.lines[field] == 0 && field != "Targets" {
			break
		}
		line = max(line, f.lines[field])
	}
	if line == 0 {
		return err
	}
	return fmt.Errorf("line %d: %w", line, err)
}

// Format returns the file as YAML. It omits pinned document versions and the IDs that host
// names resolved to.
func (f *AssociationFile) Format() []byte {
	a := f.Association
	task := writtenTasks(association.Rollout(&a).Tasks)[0]
	a.Script = task.Script
	a.Pinned = nil

	return toYAML(struct {
		Kind   string `json:"kind"`
		Name   string `json:"Name,omitempty"`
		Owner  string `json:"Owner,omitempty"`
		Paused bool   `json:"Paused,omitempty"`
		fleet.Association
		Schedule    string          `json:"Schedule,omitempty"`
		Parameters  map[string]any  `json:"Parameters,omitempty"`
		Targets     []writtenTarget `json:"Targets,omitempty"`
		CanaryHosts *writtenTarget  `json:"CanaryHosts,omitempty"`

		Destinations notification.Destinations `json:"Destinations,omitzero"`
	}{
		Kind:        kindAssociation,
		Name:        f.Name,
		Owner:       f.Owner,
		Paused:      f.Paused,
		Association: a,
		Schedule:    a.Schedule,
		Parameters:  task.Parameters,
		Targets:     writtenTargets(a.Targets...),
		CanaryHosts: task.CanaryHosts,

		Destinations: f.Destinations[""],
	})
}
