package access

// Some parameters of a document are run as code, or choose the server that it downloads code from. A rule
// that allows any value for one allows any command, although it seems to allow only a document. So a role
// gets such a parameter only by name.

import (
	"fmt"
	"maps"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
)

// scriptParameters has the built-in documents whose purpose is to run the caller's code, each with the
// parameter for it.
var scriptParameters = map[string]string{
	"Fleet-RunShellScript":        "commands",
	"AWS-RunShellScript":          "commands",
	"AWS-RunPowerShellScript":     "commands",
	"AWS-InstallPowerShellModule": "commands",
	"AWS-RunRemoteScript":         "commandLine",
}

func allowsAny(d *fleet.DocumentRule, parameter string) bool {
	values, allowed := d.Parameters[parameter]
	return allowed && len(values) == 0
}

// allowsAnyScript reports whether it is obvious that a rule allows any command.
func allowsAnyScript(d *fleet.DocumentRule) bool { return allowsAny(d, scriptParameters[d.Name]) }

// codeParameters returns the sorted parameters through which a rule allows any command, unless that is obvious.
func codeParameters(r *fleet.AccessRule, d *fleet.DocumentRule, u *uses) []string {
	if allowsAnyScript(d) || !slices.Contains(r.Operations, policy.SendCommand) {
		return nil
	}

	names := maps.Clone(u.commands)
	if !definition.BuiltIn(d.Name) { // a built-in document that takes a source exists to run the caller's content
		maps.Copy(names, u.origins)
	}
	if d.Name == "Fleet-RunShellScript" && allowsAny(d, "environment") {
		names["environment"] = true // PATH chooses the programs
	}
	return slices.Sorted(maps.Keys(names))
}

// CodeParameters returns the parameters through which a stored rule allows any command with one of its
// documents, unless that is the document's purpose.
func (p *Pinner) CodeParameters(r *fleet.AccessRule, d *fleet.DocumentRule) ([]string, error) {
	hasAnyValue := func(values []string) bool { return len(values) == 0 }
	if !slices.ContainsFunc(slices.Collect(maps.Values(d.Parameters)), hasAnyValue) {
		return nil, nil
	}

	contents, err := p.versions(d)
	if err != nil {
		return nil, err
	}
	if len(contents) == 0 {
		return nil, fmt.Errorf("the pinned version of %s is not the current one", d.Name)
	}
	versions, err := (&pinning{Pinner: p, doc: d}).loadVersions(contents)
	if err != nil {
		return nil, err
	}
	u, err := p.inspect(versions, d.Parameters)
	return codeParameters(r, d, u), err
}

// narrowDefaults removes the parameters that the user has not named, and that would lift the rule's
// limits. It fails if the document requires one of them.
func (p *pinning) narrowDefaults(versions []*document.Document) error {
	u, err := p.inspect(versions, p.doc.Parameters)
	if err != nil {
		return fmt.Errorf("document %s: %w", p.doc.Name, err)
	}

	for _, name := range p.unnamedCodeParameters(u) {
		if p.declared[name].Default == nil {
			return p.anyCommandError(name)
		}
		delete(p.doc.Parameters, name)
	}

	// If the user has asked for links, CheckLinkTargets refuses the role instead.
	asksForLinks := p.chosen["Target"] != nil || slices.Contains(p.chosen["State"], "link")
	if escapesThroughLink(*p.doc) && !asksForLinks {
		delete(p.doc.Parameters, "Target")
	}
	return nil
}

// checkRefreshedCode fails if a refresh pins new content that runs an unrestricted parameter as code. The
// content for which the role allowed any value may have used it only as data.
func (p *pinning) checkRefreshedCode(u *uses) error {
	unchanged := slices.Equal(p.previous.SHA256, p.doc.SHA256) && maps.Equal(p.previous.Includes, p.doc.Includes)
	if len(p.previous.SHA256) == 0 || unchanged || definition.BuiltIn(p.doc.Name) {
		return nil
	}
	if names := p.unnamedCodeParameters(u); len(names) > 0 {
		return p.anyCommandError(names[0])
	}
	return nil
}

func (p *pinning) unnamedCodeParameters(u *uses) []string {
	return slices.DeleteFunc(codeParameters(p.rule, p.doc, u), func(name string) bool { return p.chosen[name] != nil })
}

func (p *pinning) anyCommandError(parameter string) error {
	return operator.Usagef("%s runs or downloads what its parameter %s says, so the role would allow any command", p.doc.Name, parameter).
		WithHint("list the allowed values with --parameter %[1]s=VALUE, or allow any with --parameter %[1]s; "+
			"in a file, write Parameters: {%[1]s: [VALUE]} or {%[1]s: []}", parameter)
}
