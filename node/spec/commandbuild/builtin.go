package commandbuild

import (
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

// BuiltIn completes a request for a built-in document whose parameters are passed
// unchanged. Unless the request names a version, it picks the oldest that has its
// parameters, which older voters and hosts are most likely to know.
func BuiltIn(req *ssm.SendCommandRequest) error {
	asked := req.DocumentName
	if req.DocumentVersion != "" {
		asked += ":" + req.DocumentVersion
	}
	v, err := BuiltInDocument(withBuiltInVersion(asked, req.Parameters))
	if err != nil {
		return err
	}
	req.DocumentHash = v.SHA256
	req.DocumentHashType = "Sha256"
	return nil
}

// BuiltInDocument returns the built-in document NAME or NAME:VERSION.
func BuiltInDocument(asked string) (*fleet.DefinitionView, error) {
	name, _ := fleet.CutSelector(asked)
	content, version, ok := document.Builtin(asked)
	if equivalent := document.Equivalent(name); !ok && equivalent != "" {
		return nil, fleet.Errorf(fleet.NotFound, "fleet does not include the document %q", name).WithHint("%s", equivalent)
	}
	if !ok {
		return nil, errNoBuiltInDocument(asked)
	}

	n, err := strconv.ParseUint(version, 10, 32)
	v := &fleet.DefinitionView{
		Name:    name,
		Version: uint32(n),
		Newest:  uint32(len(document.BuiltinVersions(name))),
		SHA256:  fleet.Sum(content).String(),
	}
	v.SetBytes(content)
	return v, err
}

// A run can store this error, so it must stay as it is in release 0.5.0.
func errNoBuiltInDocument(asked string) error {
	names := slices.DeleteFunc(document.BuiltinNames(), func(name string) bool { return name == document.DrainAndReboot })
	return fleet.Errorf(fleet.NotFound, "built-in document %q not found in this release", asked).
		WithHint("built-in documents: %s", strings.Join(names, ", "))
}

// WithReleasedDocuments returns a task as voters of release 0.5.0 bind it, or the error that they get.
// They lack one built-in document, and the second version of another.
func WithReleasedDocuments(t *fleet.WindowTask) (*fleet.WindowTask, error) {
	if t.Script != "" || t.Patch != "" {
		return t, nil
	}

	asked := document.NameOf(t.Document)
	name, selector := fleet.CutSelector(asked)
	switch {
	case name == document.DrainAndReboot, name == document.HardeningScan && selector == "2":
		return nil, window.InField("Document", errNoBuiltInDocument(asked))
	case name == document.HardeningScan && selector == "":
		pinned := *t
		pinned.Document = name + ":1"
		return &pinned, nil
	}
	return t, nil
}

// withBuiltInVersion turns a built-in document's NAME into NAME:VERSION, choosing the oldest
// version that declares all of the parameters. Any other name is returned unchanged.
func withBuiltInVersion(asked string, parameters map[string][]string) string {
	if _, version, ok := document.BuiltinFor(asked, parameters); ok {
		return asked + ":" + version
	}
	return asked
}

// BuiltInBaseline returns a predefined patch baseline.
func BuiltInBaseline(asked string) (*fleet.DefinitionView, error) {
	name, selector := fleet.CutSelector(asked)
	content, ok := definition.PredefinedBaseline(name)
	versionExists := selector == "" || selector == "1"
	if !ok || !versionExists {
		return nil, errNoBuiltInBaseline(asked)
	}

	v := &fleet.DefinitionView{Name: name, Version: 1, Newest: 1, SHA256: fleet.Sum(content).String()}
	v.SetBytes(content)
	return v, nil
}

// errNoBuiltInBaseline must stay as it is in release 0.5.0, because a run can store its hint.
func errNoBuiltInBaseline(asked string) error {
	names := slices.DeleteFunc(definition.PredefinedBaselines(), definition.UnattendedUpgradesBaseline)
	return fleet.Errorf(fleet.NotFound, "baseline %q not found", asked).WithHint("predefined baselines: %s", strings.Join(names, ", "))
}

// RejectNewBaseline returns the error that voters of release 0.5.0 get for a task, if they lack its baseline.
func RejectNewBaseline(t *fleet.WindowTask) error {
	name, _ := fleet.CutSelector(t.Baseline)
	if t.Script != "" || t.Patch == "" || !definition.UnattendedUpgradesBaseline(name) {
		return nil
	}
	return window.InField("Baseline", errNoBuiltInBaseline(t.Baseline))
}
