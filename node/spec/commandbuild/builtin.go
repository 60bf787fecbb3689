package commandbuild

import (
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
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

// A run can store this error, so adding a name to its hint needs a new feature level.
func errNoBuiltInDocument(asked string) error {
	addedLater := []string{document.DrainAndReboot, document.Drain, document.Release}
	names := slices.DeleteFunc(document.BuiltinNames(), func(name string) bool { return slices.Contains(addedLater, name) })
	return fleet.Errorf(fleet.NotFound, "built-in document %q not found in this release", asked).
		WithHint("built-in documents: %s", strings.Join(names, ", "))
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

// A run can store this error too, so its hint omits the baselines that feature level 8 does not list.
func errNoBuiltInBaseline(asked string) error {
	names := slices.DeleteFunc(definition.PredefinedBaselines(), definition.UnattendedUpgradesBaseline)
	return fleet.Errorf(fleet.NotFound, "baseline %q not found", asked).WithHint("predefined baselines: %s", strings.Join(names, ", "))
}
