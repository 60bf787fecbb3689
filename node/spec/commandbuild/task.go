package commandbuild

// A maintenance window has tasks, each of which runs a script, a patch operation or a stored
// document. To "bind" a task is to build its command, with all references resolved.
//
// A task runs long after it was stored. So that editing a document does not change what it runs,
// Pin records the version and digest of each document in the task, and Task reads exactly those.
// A task with FollowDocuments has no pins, and uses the current versions.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

const scriptDocument = "Fleet-RunShellScript"

// pseudoParameter matches a placeholder such as {{ WINDOW_ID }}, whose value depends on the run.
var pseudoParameter = lazyregexp.New(`\{\{ *([A-Z_]+) *\}\}`)

// PseudoParameters returns the values of SSM's {{WINDOW_ID}} and its siblings for one command.
func PseudoParameters(name, task, execution string, command fleet.CommandID) map[string]string {
	return map[string]string{
		"WINDOW_ID":           window.ID(name),
		"WINDOW_TASK_ID":      window.TaskID(name, task),
		"WINDOW_TARGET_ID":    fleet.DerivedID(name, "targets", task),
		"WINDOW_EXECUTION_ID": execution,
		"TASK_EXECUTION_ID":   window.TaskExecutionID(execution, task),
		"INVOCATION_ID":       string(command),
		"TARGET_TYPE":         "INSTANCE",
	}
}

// WithPseudoParameters returns a copy of parameters with the window's pseudo parameters substituted.
// A placeholder without a value in pseudo stays as it is.
func WithPseudoParameters(parameters map[string][]string, pseudo map[string]string) map[string][]string {
	substitute := func(placeholder string) string {
		name := strings.Trim(placeholder, "{ }")
		return cmp.Or(pseudo[name], placeholder)
	}

	replaced := make(map[string][]string, len(parameters))
	for name, values := range parameters {
		replaced[name] = slices.Clone(values)
		for i := range values {
			replaced[name][i] = pseudoParameter.ReplaceAllStringFunc(values[i], substitute)
		}
	}
	return replaced
}

// Task binds the document and parameters of a window's task. The caller adds the hosts,
// their baselines and the rate control. Errors name the task's field, which window.InField adds to them.
func Task(store Store, t *fleet.WindowTask, pseudo map[string]string) (*ssm.SendCommandRequest, error) {
	req := &ssm.SendCommandRequest{RunAs: t.RunAs, Parameters: map[string][]string{}}
	maps.Copy(req.Parameters, t.Parameters)
	if t.Script != "" {
		req.Parameters["commands"] = []string{t.Script}
	}
	req.Parameters = WithPseudoParameters(req.Parameters, pseudo)

	switch {
	case t.Script != "":
		req.DocumentName = scriptDocument
	case t.Patch != "":
		req.DocumentName = definition.PatchDocument
		req.Parameters["Operation"] = []string{t.Patch}
		if err := chooseBaseline(store, t.Baseline, req); err != nil {
			return nil, window.InField("Baseline", err)
		}
	default:
		return req, window.InField("Document", bindPinnedDocument(store, t, req))
	}
	return req, BuiltIn(req)
}

func findBaseline(store Store, name string) (*fleet.DefinitionView, error) {
	if definition.BuiltIn(name) {
		return BuiltInBaseline(name)
	}
	return store.Find("Baseline", name)
}

// chooseBaseline makes all hosts of a request use the named baseline, unless name is empty.
func chooseBaseline(store Store, name string, req *ssm.SendCommandRequest) error {
	if name == "" {
		return nil
	}

	v, err := findBaseline(store, name)
	if err != nil {
		return err
	}

	if b, err := definition.ParseBaseline(v.Bytes()); err == nil && !definition.Patchable(b.OperatingSystem) {
		return fleet.Errorf(fleet.Invalid, "fleet cannot patch %s", b.OperatingSystem)
	}
	reference := fmt.Sprintf("%s:%d", v.Name, v.Version)
	req.Parameters["Baselines"] = []string{definition.Carry(reference, nil, v.Bytes())}
	return nil
}

// BoundDocument returns the document of a bound request, as text and parsed.
func BoundDocument(store Store, req *ssm.SendCommandRequest) ([]byte, *document.Document, error) {
	content, _, isBuiltIn := document.BuiltinByDigest(req.DocumentName, req.DocumentHash)
	if !isBuiltIn {
		v, err := store.Find(documentType, req.DocumentName+":"+req.DocumentVersion)
		if err != nil {
			return nil, nil, err
		}
		content = v.Bytes()
	}
	d, err := document.Parse(content)
	return content, d, err
}

// StoreFunc adapts a function to the Store interface.
type StoreFunc func(typ, reference string) (*fleet.DefinitionView, error)

// Find calls f.
func (f StoreFunc) Find(typ, reference string) (*fleet.DefinitionView, error) {
	return f(typ, reference)
}

// A pinnedStore returns the documents of a task at their pinned versions. It passes on all other reads.
type pinnedStore struct {
	store Store
	task  *fleet.WindowTask
}

func (s pinnedStore) Find(typ, reference string) (*fleet.DefinitionView, error) {
	if typ != documentType || s.task.FollowDocuments {
		return s.store.Find(typ, reference)
	}

	pin, pinned := s.task.Pinned[reference]
	if pinned {
		name, _ := fleet.CutSelector(reference)
		reference = fmt.Sprintf("%s:%d", name, pin.Version)
	}
	v, err := s.store.Find(typ, reference)
	if err != nil {
		return v, err
	}

	// A document without a pin fails here too, because the zero pin has no digest.
	if v.SHA256 != pin.SHA256 {
		return v, fleet.Errorf(fleet.Conflict, "this content of document %s is not pinned", reference).
			WithHint("put the window or association again")
	}
	return v, nil
}

// bindPinnedDocument binds a task's document to req. After an error, req is partly filled.
func bindPinnedDocument(store Store, t *fleet.WindowTask, req *ssm.SendCommandRequest) error {
	_, err := Document(pinnedStore{store: store, task: t}, t.Document, req)

	// req.Uses lists the definitions that were read, which the voters compare with their own state.
	// Select each document by its number there, because its default version may have changed.
	for i := range req.Uses {
		if u := &req.Uses[i]; u.Type == documentType {
			u.Selector = fmt.Sprint(u.Version)
		}
	}
	return err
}

// Pin sets Pinned to the current versions of the stored documents, or of the runbook, that a task runs.
func Pin(store Store, t *fleet.WindowTask) error {
	// Validation ignores a blank script, but Task would run it in place of the document or patch.
	if t.Script != "" && strings.TrimSpace(t.Script) == "" {
		return window.InField("Script", fleet.Errorf(fleet.Invalid, "the script is blank; remove it"))
	}
	if err := checkTaskOverrides(t); err != nil {
		return window.InField("Parameters", err)
	}

	t.Pinned = nil
	if t.Runbook != "" {
		return pinRunbook(store, t)
	}
	if t.Document == "" || t.FollowDocuments {
		return nil
	}

	pins := map[string]fleet.DocumentPin{}
	findAndPin := func(typ, reference string) (*fleet.DefinitionView, error) {
		v, err := store.Find(typ, reference)
		if err == nil && typ == documentType {
			pins[reference] = fleet.DocumentPin{Version: v.Version, SHA256: v.SHA256}
		}
		return v, err
	}

	// Binding a copy of the task that needs no pins finds every document that it reads, including
	// nested ones. After an error, t keeps the pins that were found until then.
	following := *t
	following.FollowDocuments = true
	_, err := Task(StoreFunc(findAndPin), &following, SamplePseudoParameters(t.Name))
	if len(pins) > 0 {
		t.Pinned = pins
	}
	return err
}

// SamplePseudoParameters returns values of the right form, to validate a task before it runs.
func SamplePseudoParameters(task string) map[string]string {
	id := fleet.DerivedID("sample")
	return PseudoParameters("sample", task, id, fleet.CommandID(id))
}

// Installs reports whether a bound command may install patches, in any step.
func Installs(d *document.Document, parameters map[string][]string) (bool, error) {
	steps, err := definition.PatchSteps(d, parameters)
	if err != nil {
		return false, err
	}

	for _, s := range steps {
		if s.Inputs["operation"] == fleet.PatchScan {
			continue
		}
		if s.Inputs["preview"] == "true" { // an older host would ignore it and install
			return false, fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "Preview requires Operation=Scan")
		}
		return true, nil
	}
	return false, nil
}
