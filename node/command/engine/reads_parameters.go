package engine

// This file answers a runbook's calls of GetParameter, GetParameters and GetParametersByPath. Package
// paramstore implements those SSM operations on top of a paramstore.Source. The Source here reads
// the replicated state with the permissions of the run's owner.

import (
	"context"
	"errors"
	"slices"
	"strings"

	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/paramstore"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// maxListedBytes limits the values that GetParametersByPath returns.
const maxListedBytes = 1 << 20

// parameterSource has the parameters that the owner of a run may read, without the contents of secrets.
type parameterSource struct {
	view   state.View
	owner  *fleet.Operator
	may    *policy.Permissions
	lookup parameterLookup
}

// A parameterLookup is how an operation selects parameters, and so what Allow receives.
type parameterLookup uint8

const (
	lookupByName parameterLookup = iota
	lookupByPath
)

func (r *runbookRun) parameterStore(lookup parameterLookup) paramstore.Store {
	source := parameterSource{view: r.View, owner: r.owner, may: policy.Of(r.owner), lookup: lookup}
	return paramstore.Store{Source: source, TagPrefix: "tag:"}
}

func (s parameterSource) mayRead(name string) bool {
	return s.may.Has(policy.ReadFleet) || s.may.Allows(policy.Request{Operation: policy.ReadParameters, Name: name})
}

// Allow returns an error if the owner may not ask for a name or path.
func (s parameterSource) Allow(name string) error {
	if name == "" || s.mayRead(name) {
		return nil
	}

	// A read of "name" falls back to "/name", and the reverse.
	if other := definition.OtherSpelling(name); other != "" && s.mayRead(other) {
		return nil
	}

	// For example, an owner who may read only /app/web can still list /app.
	if s.lookup == lookupByPath && s.hasRuleBelow(name) {
		return nil // List omits the parameters that the owner may not read
	}
	return s.may.Check(policy.Request{Operation: policy.ReadParameters, Name: name})
}

// hasRuleBelow reports whether one of the owner's rules names a path below parent.
func (s parameterSource) hasRuleBelow(parent string) bool {
	for _, role := range s.owner.Held {
		for _, rule := range role.Rules {
			if slices.ContainsFunc(rule.Paths, func(path string) bool { return strings.HasPrefix(path, parent+"/") }) {
				return true
			}
		}
	}
	return false
}

// version returns the selected version, or nil if it is missing or hidden from the owner.
func (s parameterSource) version(d *fleet.Definition, selector string, withValue bool) *paramstore.Version {
	if d == nil || !s.mayRead(d.Name) {
		return nil
	}
	v := d.Select(selector)
	if v == nil || v.Removed {
		return nil
	}

	secret := v.Attributes[definition.ParameterType] == definition.TypeSecureString
	return new(ssmview.Definition(s.view, d, v, withValue && !secret))
}

// Find returns the readable version for each reference, such as "/app/port" or "/app/port:3".
func (s parameterSource) Find(_ context.Context, references []string) (map[string]*paramstore.Version, error) {
	const withValue = true
	found := map[string]*paramstore.Version{}
	for _, reference := range references {
		name, selector := fleet.CutSelector(reference)
		if v := s.version(s.view.Definition(definition.Parameter, name), selector, withValue); v != nil {
			found[reference] = v
		}
	}
	return found, nil
}

// List returns the default versions of the next readable parameters in a range.
func (s parameterSource) List(_ context.Context, r paramstore.Range) (found []paramstore.Version, more bool, _ error) {
	for {
		batch := s.view.Definitions(definition.Parameter, r.Prefix, r.After, r.Limit)
		for _, d := range batch {
			if v := s.version(d, "", r.Values); v != nil {
				found = append(found, *v)
			}
			r.After = d.Name
		}

		// Skip the batches in which every parameter is hidden or removed.
		more = len(batch) == r.Limit
		if !more || len(found) > 0 {
			return found, more, nil
		}
	}
}

func (parameterSource) History(context.Context, []string) ([]paramstore.Version, error) {
	return nil, errors.ErrUnsupported
}

// Decrypt always rejects secrets, because the values of a run are stored in the log.
func (parameterSource) Decrypt(_ context.Context, versions []paramstore.Version) error {
	for i := range versions {
		if v := &versions[i]; v.Attributes[definition.ParameterType] == definition.TypeSecureString {
			return fleet.Errorf(fleet.Invalid,
				"WithDecryption: a runbook cannot read the secret %s: pass it to a command as {{ssm-secure:NAME}}", v.Name)
		}
	}
	return nil
}

func (r *runbookRun) getParameter(req *ssm.GetParameterRequest) (any, error) {
	return r.parameterStore(lookupByName).GetParameter(context.Background(), req)
}

func (r *runbookRun) getParameters(req *ssm.GetParametersRequest) (any, error) {
	return r.parameterStore(lookupByName).GetParameters(context.Background(), req)
}

func (r *runbookRun) getParametersByPath(req *ssm.GetParametersByPathRequest) (any, error) {
	store := r.parameterStore(lookupByPath)
	req.MaxResults = 0 // a read returns all results at once

	all := []ssm.Parameter{}
	size := 0
	for {
		page, err := store.GetParametersByPath(context.Background(), req)
		if err != nil {
			return nil, err
		}
		for i := range page.Parameters {
			size += len(page.Parameters[i].Value)
		}
		all = append(all, page.Parameters...)
		req.NextToken = page.NextToken

		switch {
		case len(all) > runbook.MaxListed:
			return nil, errTooMany("parameters", "use a longer Path")
		case size > maxListedBytes:
			return nil, fleet.Errorf(fleet.TooLarge,
				"the values exceed the limit of %d bytes for one read: use a longer Path", maxListedBytes)
		case req.NextToken == "":
			return ssm.GetParametersByPathResult{Parameters: all}, nil
		}
	}
}
