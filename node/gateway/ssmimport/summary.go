package ssmimport

import (
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/runspec"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// A Summary is the outcome of an import.
type Summary struct {
	Same []string // for each type, a text such as "windows: nightly, weekly"

	Different []folder.Note
	Edits     []folder.Note // the user's, and what became of them
	Gone      []folder.Note // from earlier imports
	Left      []folder.Note

	Runs []Run
}

// A Run is the next run of a window or association.
type Run struct {
	Job    string    // its title
	At     time.Time // zero if it has no schedule
	Remark string
}

// Summary describes the import so far.
func (a *Account) Summary() *Summary {
	s := &Summary{Edits: a.edits, Gone: a.gone, Runs: a.runs}
	s.Left = append(slices.Clone(a.into.Left), folder.Note{
		Text: "managed nodes and their tags, IAM roles, service settings and history",
		Next: "join and label your hosts before you apply the folder (docs/start/migrating.md)",
	})

	// What is not imported has no differences.
	for _, note := range a.into.Warnings {
		isImported := note.About == "" || a.titles[note.About] != ""
		if isImported && !slices.Contains(s.Different, note) {
			s.Different = append(s.Different, note)
		}
	}

	noted := map[string]bool{}
	for _, note := range slices.Concat(s.Different, s.Edits) {
		noted[note.About] = true
	}
	same := map[string][]string{}
	for _, about := range sortedKeys(a.titles) {
		if !noted[about] {
			name := about[strings.LastIndexByte(about, ' ')+1:]
			same[a.titles[about]] = append(same[a.titles[about]], name)
		}
	}
	for _, label := range sortedKeys(same) {
		s.Same = append(s.Same, label+": "+folder.Sample(same[label]))
	}
	return s
}

// describeJob notes the next run of a window or association, and the values that its documents get
// differently than in SSM. It ignores other items, and a file that the user has made invalid.
func (a *Account) describeJob(item *folder.Item, f *plannedFolder) {
	run := Run{Job: title(item.Type, item.Name)}
	switch item.Type {
	case fleet.WindowType:
		file, err := folder.ParseWindowFile(item.Content)
		if err != nil {
			return
		}
		for i := range file.Window.Tasks {
			t := &file.Window.Tasks[i]
			a.differs(run.Job, "", prefixed(taskPrefix(t.Name), f.valueNotes(t))...)
		}

		if calendar, err := window.CalendarOf(&file.Window, a.now); err == nil {
			run.At = calendar.Next(a.now)
		}
		run.Remark = f.obstacle(item.Name, run.At, file.Paused)

	case fleet.AssociationType:
		file, err := folder.ParseAssociationFile(item.Content)
		if err != nil {
			return
		}
		association.Normalize(&file.Association)
		a.differs(run.Job, "", f.valueNotes(&association.Rollout(&file.Association).Tasks[0])...)
		run.At, run.Remark = f.nextAssociationRun(item.Name, file)

	default:
		return
	}
	a.runs = append(a.runs, run)
}

func (f *plannedFolder) valueNotes(t *fleet.WindowTask) []string {
	if commandbuild.Pin(f, t) != nil {
		return nil // the user has made it refer to something outside the folder
	}
	return runspec.ValueNotes(f, t)
}

func (f *plannedFolder) nextAssociationRun(name string, file *folder.AssociationFile) (at time.Time, remark string) {
	a := &file.Association
	timetable, err := association.TimetableOf(association.ScheduleOf(a), f.now)
	if err == nil && timetable != nil {
		at = timetable.Due(association.IntervalStart(a, f.now.UTC()))
	}

	switch {
	case file.Paused:
		return at, remarkPaused
	case !association.AwaitsSchedule(a):
		return at, "also when you apply a change"
	case a.Schedule == fleet.ScheduleOnce && !association.RunByVoters(a):
		return at, "only on hosts that join later"
	case association.ObeysFreezes(a):
		return at, f.obstacle(name, at, file.Paused)
	}
	return at, ""
}

const remarkPaused = "paused"

// obstacle returns why a job that obeys change freezes would not run at a time, or "".
func (f *plannedFolder) obstacle(name string, at time.Time, paused bool) string {
	if paused {
		return remarkPaused
	}
	for _, item := range f.ofType(fleet.FreezeType) {
		if freeze, err := folder.ParseFreeze(item.Content); err == nil && window.Frozen(freeze, name, at) != nil {
			return "skipped by the freeze " + item.Name
		}
	}
	return ""
}
