package folder

import (
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
)

// A window file has the keys of fleet.Window, and shorter forms of them.
//
//	kind: window
//	Schedule: cron(0 2 ? * SUN *)
//	Duration: 3h
//	Labels: env=prod
//	Tasks:
//	  - Patch: Install
//	  - Script: systemctl is-system-running
const kindWindow = "window"

// MaxWindowFile limits a window or freeze file, in bytes.
const MaxWindowFile = 1 << 20

// WindowFile is a parsed window file. Host names are not resolved, and documents are not pinned.
type WindowFile struct {
	Name   string // may be empty
	Owner  string // a service account, or empty
	Paused bool
	Window fleet.Window

	Destinations Destinations
}

// WriteWindow returns a window as a file.
func WriteWindow(name string, w *fleet.Window) []byte {
	return (&WindowFile{Name: name, Window: *w}).Format()
}

var (
	// awsWindowKeys are printed by "aws ssm get-maintenance-window", and are ignored.
	awsWindowKeys = []string{"WindowId", "NextExecutionTime", "AllowUnassociatedTargets", "CreatedDate", "ModifiedDate", "ResponseMetadata"}

	plainNumber = lazyregexp.New(`^\d+(\.\d+)?$`)
)

// ParseWindowFile reads a window file in YAML or JSON. It checks only the structure.
func ParseWindowFile(content []byte) (*WindowFile, error) {
	f := new(WindowFile)
	w := &f.Window
	paused, enabled := false, true // the defaults; Enabled is SSM's key

	err := parseKind(content, kindWindow, func(tree *value) error {
		tree.Pairs = slices.DeleteFunc(tree.Pairs, func(p datafile.Pair) bool {
			return slices.ContainsFunc(awsWindowKeys, func(key string) bool { return sameWord(key, p.Key) })
		})

		fields := fieldTable{
			{"Schedule", parseInto(&w.Schedule, stringOf)},
			{"Duration", parseInto(&w.Duration, stringOf)},
			{"Tasks|Task", skipEmpty(parseInto(&w.Tasks, tasksOf))},
			{"kind", ignored},
			{"Name", parseInto(&f.Name, stringOf)},
			{"Description", parseInto(&w.Description, stringOf)},
			{"Owner", parseInto(&f.Owner, stringOf)},
			{"Paused", parseInto(&paused, boolOf)},
			{"Enabled", parseInto(&enabled, boolOf)},
			{"ScheduleTimezone|Timezone", parseInto(&w.ScheduleTimezone, stringOf)},
			{"ScheduleOffset|Offset", parseInto(&w.ScheduleOffset, countOf)},
			{"StartDate", parseInto(&w.StartDate, stringOf)},
			{"EndDate", parseInto(&w.EndDate, stringOf)},
			{"Cutoff", parseInto(&w.Cutoff, stringOf)},
			{"Destinations", parseInto(&f.Destinations, destinationsOf)},
		}
		fields = append(fields, targetFields(&w.Targets)...)
		return fields.read(tree)
	})
	if err != nil {
		return nil, err
	}
	if err := f.Destinations.checkTasks(w.Tasks); err != nil {
		return nil, err
	}
	f.Paused = paused || !enabled

	for _, text := range []*string{&w.Duration, &w.Cutoff} {
		if *text != "0" && plainNumber.MatchString(*text) { // a bare number means hours, as in SSM
			*text += "h"
		}
	}
	return f, nil
}

// parseKind parses a file and calls read with its tree. It fails if the file is empty or
// declares a different kind.
func parseKind(content []byte, kind string, read func(tree *value) error) error {
	tree, err := datafile.Parse(content, datafile.Options{MaxSize: MaxWindowFile})
	if err != nil {
		return err
	}
	if isEmpty(tree) {
		return errors.New("file is empty")
	}
	if v := get(tree, "kind"); v != nil && !strings.EqualFold(textOf(v), kind) {
		return v.Errorf("invalid kind %.40q: expected %s", textOf(v), kind)
	}

	if err := read(tree); err != nil {
		return datafile.ExplainSpace(content, err)
	}
	return nil
}

func countOf(key string, v *value) (int, error) {
	n, err := strconv.ParseUint(textOf(v), 10, 31)
	if err != nil {
		return 0, v.Errorf("invalid %s %.40q: expected a whole number, 0 or more", key, textOf(v))
	}
	return int(n), nil
}

// Format returns the file as YAML. It omits pinned document versions and the IDs that host
// names resolved to.
func (f *WindowFile) Format() []byte {
	return toYAML(struct {
		Kind   string `json:"kind"`
		Name   string `json:"Name,omitempty"`
		Owner  string `json:"Owner,omitempty"`
		Paused bool   `json:"Paused,omitempty"`
		fleet.Window
		Targets []writtenTarget `json:"Targets,omitempty"`
		Tasks   []writtenTask   `json:"Tasks,omitempty"`

		Destinations Destinations `json:"Destinations,omitempty"`
	}{kindWindow, f.Name, f.Owner, f.Paused, f.Window, writtenTargets(f.Window.Targets...), writtenTasks(f.Window.Tasks), f.Destinations})
}

// toYAML formats a struct of strings, numbers, lists and maps, which cannot fail.
func toYAML(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	text, err := datafile.ToYAML(b)
	if err != nil {
		panic(err)
	}
	return []byte(text)
}
