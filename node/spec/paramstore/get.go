package paramstore

// This file implements the SSM operations that read parameters by name.
//
// A request refers to a parameter by its name or ARN, with an optional selector for a version or
// label: /app/url, /app/url:3 or /app/url:stable. SSM treats "motd" and "/motd" as one parameter,
// and either can be the stored name, so each lookup tries both spellings.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/awsjson"
	"fleet/node/ssm"
)

const maxNames = 10 // in GetParameters

// NotFound returns the error for a parameter that does not exist.
func NotFound(name string) error {
	err := awsjson.Errorf("ParameterNotFound", "parameter %s not found", name)
	if why := WhyMissing(name); why != "" {
		return err.WithHint("%s", why)
	}
	return err
}

// parseOne parses the name of an operation that takes a single one.
func parseOne(asked string) (reference, error) {
	r, err := parseReference(asked)
	if err != nil {
		return r, err
	}
	return r, checkName(r.name)
}

// foundVersions is a result of Source.Find, by NAME or NAME:SELECTOR.
type foundVersions map[string]*Version

// get returns the version that r selects, or nil, and whether the parameter exists at all.
func (found foundVersions) get(r reference) (_ *Version, exists bool) {
	for _, name := range spellings(r.name) {
		if found[name] != nil {
			return found[name+r.selector], true
		}
	}
	return nil, false
}

// lookUp fetches all references in one request. It also asks for each name without its selector,
// to tell a missing version from a missing parameter.
func (s Store) lookUp(ctx context.Context, references ...reference) (foundVersions, error) {
	var wanted []string
	for _, r := range references {
		for _, name := range spellings(r.name) {
			wanted = append(wanted, name, name+r.selector)
		}
	}
	return s.Find(ctx, slices.Compact(wanted))
}

// deniedOrNotFound returns the error for a parameter that the source has omitted, which it also
// does if the caller may not read it.
func (s Store) deniedOrNotFound(name string) error {
	if err := s.Allow(name); err != nil {
		return err
	}
	return NotFound(name)
}

// GetParameter returns one version of one parameter.
func (s Store) GetParameter(ctx context.Context, req *ssm.GetParameterRequest) (*ssm.GetParameterResult, error) {
	r, err := parseOne(req.Name)
	if err != nil {
		return nil, err
	}
	found, err := s.lookUp(ctx, r)
	if err != nil {
		return nil, err
	}

	v, exists := found.get(r)
	if !exists {
		return nil, s.deniedOrNotFound(r.name)
	}
	if v == nil {
		return nil, awsjson.Errorf("ParameterVersionNotFound", "parameter %s has no version or label %s", r.name, strings.TrimPrefix(r.selector, ":"))
	}

	one := []Version{*v}
	if err := s.decryptIf(ctx, req.WithDecryption, one); err != nil {
		return nil, err
	}
	return &ssm.GetParameterResult{Parameter: parameterOf(r.answerName(v), r.selector, &one[0], req.WithDecryption)}, nil
}

// parseReferences returns the distinct references that have a valid name. As in SSM, an invalid name
// does not fail the request, so those are returned separately, for InvalidParameters.
func parseReferences(names []string) (valid []reference, invalid []string, _ error) {
	for _, name := range names {
		r, err := parseReference(name)
		if err != nil {
			return nil, nil, err
		}

		if checkName(r.name) != nil {
			invalid = append(invalid, r.asked)
		} else if !slices.Contains(valid, r) {
			valid = append(valid, r)
		}
	}
	return valid, invalid, nil
}

// GetParameters returns the parameters that exist, and the names of the others.
func (s Store) GetParameters(ctx context.Context, req *ssm.GetParametersRequest) (*ssm.GetParametersResult, error) {
	if n := len(req.Names); n < 1 || n > maxNames {
		return nil, awsjson.Invalidf("Names must have 1 to %d items, got %d", maxNames, n)
	}

	valid, invalid, err := parseReferences(req.Names)
	if err != nil {
		return nil, err
	}
	result := &ssm.GetParametersResult{Parameters: []ssm.Parameter{}, InvalidParameters: []string{}}
	result.InvalidParameters = append(result.InvalidParameters, invalid...)

	found, err := s.lookUp(ctx, valid...)
	if err != nil {
		return nil, err
	}

	// Collect the versions first, to decrypt them in one call. versions[i] belongs to existing[i].
	var existing []reference
	var versions []Version
	for _, r := range valid {
		v, exists := found.get(r)
		if v != nil {
			existing = append(existing, r)
			versions = append(versions, *v)
			continue
		}

		// The source omits what the caller may not read, which must be reported as denied.
		if err := s.Allow(r.name); err != nil && !exists {
			return nil, err
		}
		result.InvalidParameters = append(result.InvalidParameters, r.asked)
	}

	if err := s.decryptIf(ctx, req.WithDecryption, versions); err != nil {
		return nil, err
	}
	for i, r := range existing {
		v := &versions[i]
		parameter := parameterOf(r.answerName(v), r.selector, v, req.WithDecryption)
		result.Parameters = append(result.Parameters, parameter)
	}

	slices.SortFunc(result.Parameters, func(a, b ssm.Parameter) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Selector, b.Selector))
	})
	slices.Sort(result.InvalidParameters)
	result.InvalidParameters = slices.Compact(result.InvalidParameters)
	return result, nil
}

// FirstHistory takes the concatenated histories of several parameters and returns that of the
// first. Removed versions are skipped.
func FirstHistory(all []Version) []Version {
	all = slices.DeleteFunc(all, func(v Version) bool { return v.Removed })
	if i := slices.IndexFunc(all, func(v Version) bool { return v.Name != all[0].Name }); i >= 0 {
		return all[:i]
	}
	return all
}

// GetParameterHistory returns a page of a parameter's versions.
func (s Store) GetParameterHistory(ctx context.Context, req *ssm.GetParameterHistoryRequest) (*ssm.GetParameterHistoryResult, error) {
	r, err := parseOne(req.Name)
	if err != nil {
		return nil, err
	}
	all, err := s.History(ctx, spellings(r.name))
	if err != nil {
		return nil, err
	}
	all = FirstHistory(all) // if both spellings are stored, use the preferred one
	if len(all) == 0 {
		return nil, s.deniedOrNotFound(r.name)
	}

	newest := all[len(all)-1]
	position := func(v *Version) string { return fmt.Sprintf("%010d", v.Version) } // padded, to sort as text
	const maxPage = 50
	page, next, err := awsjson.Page(all, position, "GetParameterHistory"+newest.Name, req.NextToken, req.MaxResults, maxPage)
	if err != nil {
		return nil, err
	}
	if err := s.decryptIf(ctx, req.WithDecryption, page); err != nil {
		return nil, err
	}

	result := &ssm.GetParameterHistoryResult{Parameters: []ssm.ParameterHistory{}, NextToken: next}
	for i := range page {
		v := &page[i]
		v.Annotations = newest.Annotations // every version shows the current key, tier and data type
		m := s.metadataOf(r.answerName(v), v)
		result.Parameters = append(result.Parameters, ssm.ParameterHistory{
			Name:             m.Name,
			Type:             m.Type,
			KeyId:            m.KeyId,
			LastModifiedDate: m.LastModifiedDate,
			LastModifiedUser: m.LastModifiedUser,
			Description:      m.Description,
			Value:            valueOf(v, req.WithDecryption),
			AllowedPattern:   m.AllowedPattern,
			Version:          m.Version,
			Labels:           append([]string{}, v.Labels...),
			Tier:             m.Tier,
			Policies:         m.Policies,
			DataType:         m.DataType,
		})
	}
	return result, nil
}
