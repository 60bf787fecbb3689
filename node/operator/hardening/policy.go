package hardening

// This file reads and stores the groups and exceptions, which together are the policy.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/scap"
)

// Group is a stored group.
type Group struct {
	Name string `json:"Name"`
	scap.Group

	modified time.Time
}

// Exception is a stored exception.
type Exception struct {
	Name string `json:"Name"`
	scap.Exception

	By      fleet.OperatorName `json:"By"`
	Since   time.Time          `json:"Since"` // when it was last changed
	Expired bool               `json:"Expired"`
}

// Policy says which hosts must pass which profiles, and which failures are accepted.
type Policy struct {
	Groups     []Group     `json:"Groups"`
	Exceptions []Exception `json:"Exceptions"`
}

// Groups lists the groups. It fails if one is unreadable, because the hosts of that group would go unnoticed.
func Groups(ctx context.Context, api *client.Client) ([]Group, error) {
	stored, err := definitions.All(ctx, api, fleet.HardeningGroupType)
	if err != nil {
		return nil, err
	}

	all := []Group{}
	for i := range stored {
		v := &stored[i]
		g, err := scap.ParseGroup(v.Bytes())
		if err != nil {
			return nil, definition.Inspect(fleet.HardeningGroupType, v).Err()
		}
		all = append(all, Group{Name: v.Name, Group: *g, modified: time.Unix(0, v.Modified.Nanos())})
	}
	return all, nil
}

// Exceptions lists the exceptions, also those that have expired by fleet time.
func Exceptions(ctx context.Context, api *client.Client) ([]Exception, error) {
	stored, err := definitions.AllReadable(ctx, api, fleet.HardeningExceptionType)
	if err != nil {
		return nil, err
	}

	all := []Exception{}
	for i := range stored {
		v := &stored[i]
		e, err := scap.ParseException(v.Bytes())
		if err != nil {
			return nil, err
		}
		since := time.Unix(0, v.Modified.Nanos()).UTC().Truncate(time.Second)
		all = append(all, Exception{Name: v.Name, Exception: *e, By: v.Operator, Since: since, Expired: !api.Time().Before(e.End())})
	}
	return all, nil
}

// ReadPolicy returns the policy. For a past day, it has only what is unchanged since the end of that day.
func ReadPolicy(ctx context.Context, api *client.Client, day string) (*Policy, error) {
	groups, err := Groups(ctx, api)
	if err != nil {
		return nil, err
	}
	exceptions, err := Exceptions(ctx, api)
	if err != nil {
		return nil, err
	}

	p := &Policy{Groups: groups, Exceptions: exceptions}
	if start, err := time.Parse(time.DateOnly, day); err == nil { // the voter rejects an invalid day later
		if end := start.AddDate(0, 0, 1); end.Before(api.Time()) {
			p.rewind(end)
		}
	}
	return p, nil
}

func (p *Policy) rewind(to time.Time) {
	p.Groups = slices.DeleteFunc(p.Groups, func(g Group) bool { return g.modified.After(to) })
	p.Exceptions = slices.DeleteFunc(p.Exceptions, func(e Exception) bool { return e.Since.After(to) })
	for i := range p.Exceptions {
		p.Exceptions[i].Expired = p.Exceptions[i].End().Before(to)
	}
}

// IsEmpty reports whether the fleet has neither groups nor exceptions.
func (p *Policy) IsEmpty() bool { return len(p.Groups)+len(p.Exceptions) == 0 }

// HasGroupFor reports whether a profile belongs to groups. Otherwise, every host must pass it.
func (p *Policy) HasGroupFor(profile string) bool {
	return slices.ContainsFunc(p.Groups, func(g Group) bool { return scap.SameID(g.Profile, profile) })
}

// Conflict explains why a host with these labels cannot satisfy the group g, or returns "". A host
// keeps one scan of each profile, so its groups must agree on the files.
func (p *Policy) Conflict(g *Group, labels map[string]string) string {
	for i := range p.Groups {
		other := &p.Groups[i]
		sameFiles := other.Content == g.Content && other.Tailoring == g.Tailoring
		if scap.SameID(other.Profile, g.Profile) && !sameFiles && other.Labels.Match(labels) {
			return fmt.Sprintf("the groups %s and %s have different files for the profile %s: change their labels",
				min(g.Name, other.Name), max(g.Name, other.Name), scap.ShortID(g.Profile))
		}
	}
	return ""
}

// exceptionFor returns the exception in force for a failure on a host with these labels, or nil.
func (p *Policy) exceptionFor(profile, rule string, labels map[string]string) *Exception {
	for i := range p.Exceptions {
		if e := &p.Exceptions[i]; !e.Expired && e.IsFor(profile, rule) && e.Labels.Match(labels) {
			return e
		}
	}
	return nil
}

// Put stores the group, and reports whether it has changed.
func (g *Group) Put(ctx context.Context, api *client.Client) (changed bool, _ error) {
	return put(ctx, api, fleet.HardeningGroupType, g.Name, scap.Encode(&g.Group))
}

// Put stores the exception, and reports whether it has changed.
func (e *Exception) Put(ctx context.Context, api *client.Client) (changed bool, _ error) {
	return put(ctx, api, fleet.HardeningExceptionType, e.Name, scap.Encode(&e.Exception))
}

// FailingHosts returns the names of the hosts whose failures the exception is about.
func (e *Exception) FailingHosts(ctx context.Context, api *client.Client) (names []string, _ error) {
	const withPassed = false
	alone := &Policy{Exceptions: []Exception{*e}}
	results, _, err := alone.ruleResults(ctx, api, Selection{Profile: e.Profile}, withPassed)
	for _, r := range results {
		_, accepted := r.Names()
		names = append(names, accepted...)
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

func put(ctx context.Context, api *client.Client, typ, name string, content []byte) (changed bool, _ error) {
	if err := definitions.Check(typ, name, content, nil); err != nil {
		return false, operator.Usagef("%v", err)
	}
	done, err := definitions.Put(ctx, api, typ, []client.Change{definitions.NewVersion(name, content, nil)}, nil)
	if err != nil {
		return false, err
	}
	return !done[0].Unchanged, nil
}
