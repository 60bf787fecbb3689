package params

// A grant lets hosts read one parameter, or all parameters below a path such as /app/prod. It is
// named after that path, and lists "readers", which select hosts by label and accounts on them.
//
// A grant passes on the permissions of its owner: the operator who last stored it (its signer), or
// a service account. It is "dormant", and has no effect, while the owner may not read its secrets.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
)

// GrantName returns the name of the grant for a path or a flat parameter name.
func GrantName(arg string) (string, error) {
	name := strings.TrimRight(arg, "/")
	switch {
	case name == "":
		return "", operator.Usagef("cannot grant %q: specify a path below /, or a parameter name", arg)
	case arg[0] != '/' && strings.Contains(arg, "/"):
		return "", operator.Usagef("%q is not a path: a path must begin with /", arg).WithHint("/%s", arg)
	}
	return name, nil
}

// GrantLabel returns a grant's name for display: a path ends in a slash.
func GrantLabel(name string) string {
	if strings.HasPrefix(name, "/") {
		return name + "/"
	}
	return name
}

// NewReader selects accounts on the hosts that have all labels (KEY=VALUE), or on all hosts.
func NewReader(labels []string, all bool, users []string) (fleet.Reader, error) {
	reader := fleet.Reader{Users: users}
	for _, l := range labels {
		key, value, ok := strings.Cut(l, "=")
		if !ok || key == "" || strings.HasSuffix(key, "!") {
			return reader, operator.Usagef("invalid --label %q: expected KEY=VALUE", l)
		}

		old, repeated := reader.Labels[key]
		conflicts := repeated && old != value
		if conflicts || strings.Contains(value, ",") {
			return reader, operator.Usagef("label %s has more than one value", key).
				WithHint("run the command once for each value; grants on the same path are cumulative")
		}

		if reader.Labels == nil {
			reader.Labels = map[string]string{}
		}
		reader.Labels[key] = value
	}

	byLabel := len(reader.Labels) > 0
	if byLabel == all { // both or neither
		return reader, operator.Usagef("specify the hosts with --label KEY=VALUE or --all")
	}
	return reader, nil
}

// PutGrant adds a reader to a grant, replacing any reader for the same hosts. If reader is
// nil, only the owner changes. owner is a service account or the caller. If owner is empty, a
// service account that owns the grant remains its owner. PutGrant retries after a concurrent
// change.
func PutGrant(ctx context.Context, api *client.Client, name string, reader *fleet.Reader, owner fleet.OperatorName,
	warn func([]fleet.Warning)) (definitions.PutResult, error) {
	warnings, err := spellingWarnings(ctx, api, name)
	if err != nil {
		return definitions.PutResult{}, err
	}
	warn(warnings)

	for try := 1; ; try++ {
		change, needed, err := planGrantChange(ctx, api, name, reader, owner)
		if err != nil {
			return definitions.PutResult{}, err
		}
		if !needed {
			return definitions.PutResult{Name: name, Version: change.Expect, Unchanged: true}, nil
		}

		done, err := api.Define(ctx, fleet.GrantType, []client.Change{change})
		if err == nil {
			return definitions.PutResult{Name: name, Version: done[0].Version}, nil
		}
		changedConcurrently := fleet.KindOf(err) == fleet.Conflict
		if !changedConcurrently || try >= definitions.MaxTries {
			return definitions.PutResult{}, err
		}
	}
}

// planGrantChange reads a grant, and returns the change for PutGrant. change.Expect is the version
// that it read. needed is false if storing the change would have no effect.
func planGrantChange(ctx context.Context, api *client.Client, name string, reader *fleet.Reader,
	owner fleet.OperatorName) (change client.Change, needed bool, _ error) {
	const withContents = true
	newest, err := definitions.Newest(ctx, api, fleet.GrantType, withContents, name)
	if err != nil {
		return client.Change{}, false, err
	}
	stored := newest[name] // zero for a new grant
	before, after, err := withReader(name, &stored, reader)
	if err != nil {
		return client.Change{}, false, err
	}

	change = client.Change{DefineItem: fleet.DefineItem{Name: name, Expect: stored.Version}, Content: after}
	nextOwner := cmp.Or(owner, ServiceOwner(&stored), api.Operator())
	if nextOwner != api.Operator() {
		change.Attributes = map[string]string{fleet.OwnerAttribute: string(nextOwner)}
	}

	// Storing a dormant grant again can restore it, even without a change.
	differs := !bytes.Equal(before, after) || nextOwner != ownerOf(&stored)
	needed = differs || stored.GrantStatus == fleet.GrantDormant
	return change, needed, nil
}

// withReader returns the encoded grant before and after reader replaces any other for the same
// hosts. If reader is nil, the two are equal, and the grant must exist.
func withReader(name string, stored *fleet.DefinitionView, reader *fleet.Reader) (before, after []byte, err error) {
	grant := new(fleet.ReadGrant)
	if stored.Version > 0 && !stored.Removed {
		grant, err = parseForEdit(stored)
		if err != nil {
			return nil, nil, err
		}
	} else if reader == nil {
		return nil, nil, fleet.Errorf(fleet.NotFound, "no grant found for %s", name).WithHint("to create it, add --label KEY=VALUE or --all")
	}

	before = grant.Encode()
	if reader != nil {
		others := slices.DeleteFunc(grant.Readers, func(r fleet.Reader) bool { return r.Hosts() == reader.Hosts() })
		grant.Readers = append(others, *reader)
	}
	return before, grant.Encode(), nil
}

// parseForEdit returns a stored grant that is about to be changed.
func parseForEdit(v *fleet.DefinitionView) (*fleet.ReadGrant, error) {
	if unreadable := definition.Inspect(fleet.GrantType, v); unreadable != nil {
		return nil, unreadable.Err()
	}
	return definition.ParseGrant(v.Bytes())
}

// ServiceOwner returns the service account that owns a grant, or "" if its signer does.
func ServiceOwner(v *fleet.DefinitionView) fleet.OperatorName {
	return fleet.OperatorName(v.Attributes[fleet.OwnerAttribute])
}

func ownerOf(v *fleet.DefinitionView) fleet.OperatorName { return cmp.Or(ServiceOwner(v), v.Operator) }

// RemoveGrants ends the grants for paths or flat parameter names. If reader is not nil,
// it removes only those hosts from each grant.
func RemoveGrants(ctx context.Context, api *client.Client, paths []string, reader *fleet.Reader) (changed bool, err error) {
	withContents := reader != nil // only an edit needs the other readers
	var changes []client.Change
	for _, path := range paths {
		name := strings.TrimRight(path, "/")
		newest, err := definitions.Newest(ctx, api, fleet.GrantType, withContents, name)
		if err != nil {
			return false, err
		}
		v, ok := newest[name]
		if !ok {
			return false, fleet.Errorf(fleet.NotFound, "no grant found for %s", name).WithHint("list them with: fleet param grant ls")
		}
		if v.Removed {
			continue
		}

		change, err := buildRemoval(&v, reader)
		if err != nil {
			return false, err
		}
		changes = append(changes, change)
	}

	_, err = api.Define(ctx, fleet.GrantType, changes)
	return len(changes) > 0, err
}

// buildRemoval removes a reader from a grant, or the grant if reader is nil or its only one.
func buildRemoval(v *fleet.DefinitionView, reader *fleet.Reader) (client.Change, error) {
	change := client.Change{DefineItem: fleet.DefineItem{Name: v.Name, Expect: v.Version, Remove: true}}
	if reader == nil {
		return change, nil
	}

	g, err := parseForEdit(v)
	if err != nil {
		return change, err
	}
	had := len(g.Readers)
	g.Readers = slices.DeleteFunc(g.Readers, func(r fleet.Reader) bool { return r.Hosts() == reader.Hosts() })
	switch {
	case len(g.Readers) == had:
		return change, fleet.Errorf(fleet.NotFound, "the grant for %s has no entry for %s", v.Name, reader.Hosts()).
			WithHint("list them with: fleet param grant ls")
	case len(g.Readers) == 0:
		return change, nil
	case v.GrantStatus == fleet.GrantDormant:
		return change, fleet.Errorf(fleet.Conflict, "the grant for %s has no effect now, and changing it would restore access for its other hosts", v.Name).
			WithHint("revoke the whole grant, or first change its owner with: fleet param grant put %s --owner NAME", v.Name)
	}

	// Other readers remain, so store a new version instead of removing the grant.
	change.Remove = false
	change.Content = g.Encode()
	if owner := ServiceOwner(v); owner != "" {
		change.Attributes = map[string]string{fleet.OwnerAttribute: string(owner)}
	}
	return change, nil
}

// spellingWarnings warns if a grant covers no parameter but would cover some
// with its leading slash added or removed.
func spellingWarnings(ctx context.Context, api *client.Client, name string) ([]fleet.Warning, error) {
	other := definition.OtherSpelling(name)
	if other == "" {
		return nil, nil
	}

	otherCovers, err := coversParameters(ctx, api, other)
	if err != nil {
		return nil, err
	}
	if !otherCovers {
		return nil, nil
	}

	nameCovers, err := coversParameters(ctx, api, name)
	if err != nil {
		return nil, err
	}
	if nameCovers {
		return nil, nil
	}
	return []fleet.Warning{{
		Message: fmt.Sprintf("the grant for %s covers no parameter: it does not include %s", name, other),
		Remedy:  "if you meant that, run fleet param grant put " + other + " with the same flags, and fleet param grant rm " + name,
	}}, nil
}

// coversParameters reports whether a parameter has the grant's name, or is below its path.
func coversParameters(ctx context.Context, api *client.Client, grant string) (bool, error) {
	named, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: []string{grant}})
	if err != nil {
		return false, err
	}
	if len(named.Definitions) > 0 {
		return true, nil
	}
	if !strings.HasPrefix(grant, "/") {
		return false, nil
	}

	below, err := List(ctx, api, grant+"/")
	return len(below) > 0, err
}
