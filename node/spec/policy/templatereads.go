package policy

// A template reads parameters on the host, with the function param. The operator's roles must
// cover those names. This file checks that, and finds the command that extends a role to them.

import (
	"errors"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// A TemplateDenial is the error of CheckTemplateReads. Runbooks store its text and hint, so the fix is
// in neither of them.
type TemplateDenial struct {
	Fix    PathFix
	denial error
}

func (d *TemplateDenial) Error() string { return d.denial.Error() }

// Unwrap returns the denial of the first name.
func (d *TemplateDenial) Unwrap() error { return d.denial }

// A PathFix lets a role read more parameters.
type PathFix struct {
	Role  string // empty if no stored role allows the command
	Paths []string

	roleHasPaths bool
}

// CheckTemplateReads returns a *TemplateDenial unless all names may be read. They are those of
// document.TemplateReads, and command is the permission that their command needs.
func (p *Permissions) CheckTemplateReads(command Request, names []string) error {
	var first error
	fix := PathFix{}
	for _, name := range names {
		err := p.Check(Request{Operation: ReadParameters, Name: name})
		if err == nil {
			continue
		}
		if first == nil {
			first = err
		}
		fix.Paths = append(fix.Paths, narrowestPath(name))
	}
	if first == nil {
		return nil
	}

	command.Partial = true // on any host
	if d := p.Decide(command); d.Allowed && BuiltIn(d.Role) == nil {
		fix.Role = d.Role
		fix.roleHasPaths = slices.ContainsFunc(p.list, func(one permission) bool { return one.role == d.Role && len(one.rule.Paths) > 0 })
	}
	return &TemplateDenial{Fix: fix, denial: first}
}

// narrowestPath returns the longest valid path that covers a name. That is /db for the computed name
// /db/*. A template can contain any text, but a valid path is safe to paste into a shell.
func narrowestPath(name string) string {
	for !pathPattern().MatchString(name) {
		lastSlash := strings.LastIndex(name, "/")
		if lastSlash <= 0 {
			return "/"
		}
		name = name[:lastSlash]
	}
	return name
}

// Remedy returns advice that ends with the command for the fix.
func (f PathFix) Remedy() string {
	paths := strings.Join(slices.Compact(slices.Sorted(slices.Values(f.Paths))), ",")
	if f.Role == "" {
		return "give the operator a role that covers what the templates read: fleet role put ROLE --may Read --path " + paths
	}

	// Clients of every release have --path, but it only narrows the paths that a role already has.
	flag := "--path"
	if f.roleHasPaths {
		flag = "--add-path"
	}
	return "to allow what the templates read: fleet role put " + f.Role + " --from " + f.Role + " " + flag + " " + paths
}

// TemplateRemedy returns the remedy for err if it is a TemplateDenial, and otherwise "".
func TemplateRemedy(err error) string {
	if d, ok := errors.AsType[*TemplateDenial](err); ok {
		return d.Fix.Remedy()
	}
	return ""
}

// WithTemplateRemedy returns err, with its remedy as the hint if it is a TemplateDenial.
func WithTemplateRemedy(err error) error {
	remedy := TemplateRemedy(err)
	denial, _ := errors.AsType[*fleet.Error](err)

	// If the operator can request a role that allows the read, that hint is the better one.
	missing := fleet.MissingPermission.For(ReadParameters)
	if remedy == "" || !missing.In(err) {
		return err
	}
	return fleet.CodeErrorf(denial.Kind, denial.Code, "%w", err).WithHint("%s", remedy).Because(missing)
}
