package taskflags

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/definition"
)

// A kind of task has its own flags. The kinds are in the order in which a window runs them.
type kind int

const (
	noKind kind = iota
	patchKind
	documentKind // or a runbook
	commandKind
)

func kindOf(t *fleet.WindowTask) kind {
	switch {
	case t.Patch != "":
		return patchKind
	case t.Document != "" || t.Runbook != "":
		return documentKind
	case t.Script != "":
		return commandKind
	}
	return noKind
}

// Tasks is what the flags say about hosts and tasks. Its methods change only that; see defverbs.Edit.
type Tasks struct {
	c       *cli.Context
	line    defverbs.PutLine
	defined []kind // the tasks that the flags name, as opposed to those that they only have options for

	hosts      targets.Selector
	canary     rollout.Options
	patch      patching.Options
	patchErr   error // counts only for a patch task, because a command has other limits for --timeout
	script     string
	parameters map[kind]map[string][]string
}

// Read reads the flags, and the files that they name.
func Read(env *cmdenv.Env, c *cli.Context, l defverbs.PutLine) (*Tasks, error) {
	f := &Tasks{c: c, line: l, parameters: map[kind]map[string][]string{}}
	if Opt.Patch.Get(c) || Opt.Scan.Get(c) {
		f.defined = append(f.defined, patchKind)
	}
	if flagdef.AnySet(c, remoterun.Opt.Document, defverbs.Opt.Runbook) {
		f.defined = append(f.defined, documentKind)
	}
	if len(l.Command) > 0 || remoterun.Opt.Script.IsSet(c) {
		f.defined = append(f.defined, commandKind)
	}

	var err error
	switch {
	case flagdef.AnySet(c, cmdenv.Opt.All, cmdenv.Opt.Label, cmdenv.Opt.Node, cmdenv.Opt.Target):
		f.hosts, err = cmdenv.ReadSelection(c)
	case cmdenv.Opt.Exclude.IsSet(c):
		f.hosts, err = cmdenv.AllExceptExcluded(c)
		f.hosts.All = false
	}
	if err != nil {
		return nil, err
	}

	f.patchErr = f.readPatching()
	if f.parameters[documentKind], err = remoterun.DocumentParameters(cmdenv.WithArgs(c, l.Parameters)); err != nil {
		return nil, err
	}
	if err := f.readCommand(env, l.Command); err != nil {
		return nil, err
	}
	if err := remoterun.CheckRateControl(c); err != nil {
		return nil, err
	}
	return f, remoterun.ReadCanary(c, &f.canary, 0, math.MaxInt, "of 0 or more")
}

// Defines returns how many tasks the flags name.
func (f *Tasks) Defines() int { return len(f.defined) }

// HasParameterWords reports whether the command line has arguments of the form KEY=VALUE.
func (f *Tasks) HasParameterWords() bool { return len(f.line.Parameters) > 0 }

// HasParameter reports whether the command line sets a parameter of the document.
func (f *Tasks) HasParameter(name string) bool {
	return keyLike(f.parameters[documentKind], name) != ""
}

// keyLike returns the name of a parameter as it is spelled in parameters, or "".
func keyLike(parameters map[string][]string, name string) string {
	for key := range parameters {
		if strings.EqualFold(key, name) {
			return key
		}
	}
	return ""
}

// readCommand reads the command, or only its options.
func (f *Tasks) readCommand(env *cmdenv.Env, words []string) error {
	if !slices.Contains(f.defined, commandKind) {
		if !flagdef.AnySet(f.c, remoterun.Opt.Env, remoterun.Opt.Shell, remoterun.Opt.Workdir, cmdenv.Opt.Timeout) {
			return nil
		}
		words = []string{"true"} // the options do not depend on the command
	}

	command, err := remoterun.BuildScriptCommand(env, cmdenv.WithArgs(f.c, words), run.Options{})
	if err != nil {
		return err
	}
	if input := command.SealedInput(); input != "" {
		return cmdenv.Usagef("--env would store a secret where every reader can see it: %s", input).
			WithHint("store it with fleet param put --secret, and read it with fleet param exec; " +
				"set any other value with --env NAME=VALUE, or in the script")
	}

	// BuildScriptCommand puts the script in the parameter "commands", but a task has a field for it.
	values := maps.Clone(command.Parameters())
	f.script = strings.Join(values["commands"], "\n")
	delete(values, "commands")
	f.parameters[commandKind] = values
	return nil
}

// readPatching reads the options of a patch task.
func (f *Tasks) readPatching() (err error) {
	c := f.c
	if f.patch, err = patchflags.ReadOptions(c); err != nil {
		return err
	}
	watch, err := patchflags.Opt.Watch.Duration(c)
	if err != nil || watch > 10*time.Minute {
		return cmdenv.Usagef("invalid --watch %s: expected a duration of at most 10m", patchflags.Opt.Watch.Get(c))
	}

	parameters := map[string][]string{}
	f.parameters[patchKind] = parameters
	if f.patch.Timeout != 0 {
		parameters["executionTimeout"] = run.Seconds(f.patch.Timeout)
	}
	if watch != 0 {
		parameters["WatchServices"] = run.Seconds(watch)
	}

	optional := map[string]string{
		"InstallOverrideList": f.patch.Only,
		"AllowRemove":         f.patch.AllowRemove,
		"RebootOption":        f.patch.Reboot,
		"Snapshot":            f.patch.Snapshot,
	}
	for name, value := range optional {
		if value != "" {
			parameters[name] = []string{value}
		}
	}

	for _, name := range []string{"Before", "After", "Health"} {
		lines, err := patchflags.ReadHook(c, flagOfParameter[patchKind][name])
		if err != nil {
			return err
		}
		if lines != nil {
			parameters[name] = lines
		}
	}
	return nil
}

// flagOfParameter has the parameters that flags set. A flag with its default value removes the parameter.
var flagOfParameter = map[kind]map[string]flagdef.String{
	patchKind: {
		"executionTimeout": cmdenv.Opt.Timeout,
		"WatchServices":    patchflags.Opt.Watch,
		"Before":           patchflags.Opt.Before,
		"After":            patchflags.Opt.After,
		"Health":           patchflags.Opt.Health,
	},
	commandKind: {
		"executionTimeout": cmdenv.Opt.Timeout,
		"shell":            remoterun.Opt.Shell,
		"workingDirectory": remoterun.Opt.Workdir,
	},
}

// ApplyHosts changes a selection of hosts. It fails if the result is empty although it is required.
func (f *Tasks) ApplyHosts(selected *[]fleet.WindowTarget, required bool) error {
	given := f.hosts
	selects := given.All || len(given.Sets)+len(given.Labels)+len(given.Without) > 0
	switch {
	case len(*selected) == 0 && !selects && required:
		_, err := cmdenv.ReadSelection(f.c) // for its message
		return err
	case len(*selected) == 0 && selects:
		*selected = []fleet.WindowTarget{{}}
	case len(*selected) == 0, !selects && len(given.Exclude) == 0:
		return nil
	case len(*selected) > 1:
		return errNeedsFile("selections of hosts")
	}

	t := &(*selected)[0]
	if selects {
		t.All = given.All
	}
	if given.All {
		t.Labels, t.Without, t.Nodes, t.InstanceIds = nil, nil, nil, nil
	}
	t.Labels = defverbs.MergeLabels(t.Labels, given.Labels)
	t.Without = defverbs.MergeLabels(t.Without, given.Without)
	if len(given.Sets) > 0 {
		t.Nodes, t.InstanceIds = given.Sets, nil
	}
	if len(given.Exclude) > 0 {
		t.Exclude, t.ExcludeIds = given.Exclude, nil
	}
	return nil
}

func errNeedsFile(what string) error {
	return cmdenv.Usagef("the flags cannot change one of several %s", what).
		WithHint("edit the output of the show command with --content, and put it with --file")
}

// ApplyTasks changes the tasks of a window, and adds those that it lacks.
func (f *Tasks) ApplyTasks(w *fleet.Window) error {
	for _, k := range f.defined {
		hasKind := func(t fleet.WindowTask) bool { return kindOf(&t) == k }
		i := slices.IndexFunc(w.Tasks, hasKind)
		if i < 0 {
			i = insertTask(w, k)
		} else if slices.ContainsFunc(w.Tasks[i+1:], hasKind) {
			return errNeedsFile("tasks of the same kind")
		}
		f.define(&w.Tasks[i], k)
	}

	for i := range w.Tasks {
		if err := f.setOptions(&w.Tasks[i]); err != nil {
			return err
		}
	}
	return nil
}

// insertTask adds an empty task before the first one of a later kind, and returns its index.
func insertTask(w *fleet.Window, k kind) int {
	slices.SortStableFunc(w.Tasks, func(a, b fleet.WindowTask) int { return cmp.Compare(a.Priority, b.Priority) })
	i := slices.IndexFunc(w.Tasks, func(t fleet.WindowTask) bool { return kindOf(&t) > k })
	if i < 0 {
		i = len(w.Tasks)
	}

	task := fleet.WindowTask{Priority: 1}
	if i > 0 {
		task.Priority = w.Tasks[i-1].Priority + 1
	}
	for j := i; j < len(w.Tasks); j++ {
		w.Tasks[j].Priority += task.Priority + 1 // the later tasks keep their order
	}
	w.Tasks = slices.Insert(w.Tasks, i, task)
	return i
}

// ApplyOnlyTask changes the task of an association. A task of another kind replaces it.
func (f *Tasks) ApplyOnlyTask(t *fleet.WindowTask) error {
	for _, k := range f.defined {
		f.define(t, k)
	}
	return f.setOptions(t)
}

// define sets what a task runs. It keeps the parameters that still apply.
func (f *Tasks) define(t *fleet.WindowTask, k kind) {
	old := *t
	t.Script, t.Document, t.Runbook, t.Patch = "", "", "", ""
	t.Pinned = nil

	var name string
	switch {
	case k == commandKind:
		name, t.Script = "command", f.script
	case k == patchKind && Opt.Scan.Get(f.c):
		name, t.Patch = "scan", fleet.PatchScan
	case k == patchKind:
		name, t.Patch = "patch", fleet.PatchInstall
	case defverbs.Opt.Runbook.IsSet(f.c):
		name, t.Runbook = "runbook", defverbs.Opt.Runbook.Get(f.c)
	default:
		name, t.Document = "document", remoterun.Opt.Document.Get(f.c)
	}
	if slices.Contains([]string{"", "scan", "patch", "runbook", "document"}, t.Name) {
		t.Name = name
	}

	if t.CanaryHosts == nil && t.Canary == defaultCanary(&old) {
		t.Canary = defaultCanary(t)
	}
	if documentName(&old) != documentName(t) {
		// Dropping Check would turn a report into a change.
		t.Parameters = nil
		if check := keyLike(old.Parameters, "Check"); check != "" {
			t.Parameters = map[string][]string{check: old.Parameters[check]}
		}
		t.Baseline, t.TargetParameter = "", ""
	}
}

func defaultCanary(t *fleet.WindowTask) int {
	if t.Patch == fleet.PatchInstall {
		return 1
	}
	return 0
}

// documentName returns the document or runbook of a task, without its version. It is "" for a command.
func documentName(t *fleet.WindowTask) string {
	if t.Patch != "" {
		return definition.PatchDocument
	}
	name, _ := fleet.CutSelector(cmp.Or(t.Document, t.Runbook))
	return name
}

// setOptions gives a task the options that apply to its kind.
func (f *Tasks) setOptions(t *fleet.WindowTask) error {
	c, k := f.c, kindOf(t)
	if k == patchKind && f.patchErr != nil {
		return f.patchErr
	}

	for name, flag := range flagOfParameter[k] {
		if flag.IsSet(c) {
			delete(t.Parameters, name)
		}
	}
	if t.Parameters == nil {
		t.Parameters = map[string][]string{}
	}
	for name, values := range f.parameters[k] {
		delete(t.Parameters, keyLike(t.Parameters, name))
		t.Parameters[name] = values
	}

	switch k {
	case patchKind:
		patchflags.Opt.Baseline.Update(c, &t.Baseline)
		if f.patch.Like != nil {
			t.Like = &fleet.WindowTarget{Nodes: f.patch.Like}
		}
		if f.patch.Via != nil {
			t.Via = &fleet.WindowTarget{Nodes: f.patch.Via}
		}
	case documentKind:
		if Opt.FollowDocuments.IsSet(c) {
			t.FollowDocuments, t.Pinned = Opt.FollowDocuments.Get(c), nil
		}
	case commandKind, noKind:
	}

	if t.Runbook != "" {
		defverbs.Opt.Each.Update(c, &t.TargetParameter)
	} else if k != patchKind {
		Opt.User.Update(c, &t.RunAs)
	}
	Opt.StopOnFailure.Update(c, &t.StopOnFailure)
	f.setRateControl(t)
	return nil
}

// setRateControl gives a task the limits that apply to its kind. A runbook has no canaries and
// no delivery deadline. If it runs once instead of for each host, it has no limits at all.
func (f *Tasks) setRateControl(t *fleet.WindowTask) {
	c := f.c
	if !windows.RunsOnce(t) {
		// That error limit was the default for a limited concurrency, and has no effect on all hosts at once.
		if remoterun.Opt.Concurrency.Get(c) == fleet.Unlimited && t.MaxErrors == run.DefaultMaxErrors(t.MaxConcurrency) {
			t.MaxErrors = ""
		}
		remoterun.Opt.Concurrency.Update(c, &t.MaxConcurrency)
		remoterun.Opt.MaxErrors.Update(c, &t.MaxErrors)
	}
	if t.Runbook != "" {
		return
	}

	remoterun.Opt.DeliverWithin.Update(c, &t.DeliverWithin)
	if remoterun.Opt.Canary.IsSet(c) {
		t.Canary, t.CanaryHosts = f.canary.Canary, nil
	}
	if f.canary.CanarySets != nil {
		t.CanaryHosts = &fleet.WindowTarget{Nodes: f.canary.CanarySets}
	}
}
