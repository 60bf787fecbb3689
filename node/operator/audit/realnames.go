package audit

// The name of an operator can have only ASCII letters, digits and a few signs. So the person jörg.müller is
// stored as j_rg.m_ller-55e3147c07@corp. Only the line of a login has both names; this file looks them up there.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/personname"
	"fleet/node/spec/sso"
)

// unchangedName matches a user name that is stored as it is with any provider.
var unchangedName = lazyregexp.New(`^[A-Za-z0-9][\w.@-]{0,30}$`)

// WithStoredNames returns the values of a filter by operator, and the stored names of the people whom they name.
func WithStoredNames(ctx context.Context, api *client.Client, typed []string) ([]string, error) {
	mayDiffer := slices.DeleteFunc(slices.Clone(typed), func(name string) bool {
		return unchangedName.MatchString(name) || personname.IsGenerated(name)
	})
	if len(mayDiffer) == 0 {
		return typed, nil
	}

	found := RealNames{}
	if err := found.lookUp(ctx, api, mayDiffer, fleet.AuditPeriod{}); err != nil {
		return nil, err
	}

	all := slices.Clone(typed)
	for _, stored := range slices.Sorted(maps.Keys(found)) {
		// The search also finds the logins that a console of that name has issued.
		provider := stored[strings.LastIndex(stored, "@"):]
		if slices.ContainsFunc(mayDiffer, func(name string) bool { return personname.Matches(found[stored]+provider, name) }) {
			all = append(all, stored)
		}
	}
	return all, nil
}

// RealNames maps the stored names of people to their names at their identity provider. It has only
// those that differ.
type RealNames map[string]string

func (names RealNames) lookUp(ctx context.Context, api *client.Client, people []string, period fleet.AuditPeriod) error {
	logins := fleet.ListAuditRequest{
		Period:    period,
		Operators: people,
		Actions:   []string{fleet.ActionLogin},
		Outcomes:  []string{fleet.OutcomeSuccess},
	}
	_, err := listLines(ctx, api, logins, func(r *fleet.AuditRecord, _ []byte) error {
		if user := personname.Real(r.Operator, r.Detail["User"]); user != "" {
			names[string(r.Operator)] = user
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("look up the names of people: %w", err)
	}
	return nil
}

// Notes says who each stored name is.
func (names RealNames) Notes() (notes []string) {
	for _, stored := range slices.Sorted(maps.Keys(names)) {
		notes = append(notes, word(stored)+" is "+quote(names[stored]))
	}
	return notes
}

// People collects who is behind some lines, to look up their real names. The zero value is ready to use.
type People struct {
	generated   []string
	first, last string // the times of their lines
}

// Add takes the next line, oldest first.
func (p *People) Add(r *fleet.AuditRecord) {
	person := Person(r)
	if !personname.IsGenerated(person) {
		return
	}

	p.first = cmp.Or(p.first, r.Time)
	p.last = r.Time
	if len(p.generated) < maxLookups && !slices.Contains(p.generated, person) {
		p.generated = append(p.generated, person)
	}
}

// RealNames looks up the people whose stored names do not show who they are.
func (p *People) RealNames(ctx context.Context, api *client.Client) (RealNames, error) {
	names := RealNames{}
	if len(p.generated) == 0 {
		return names, nil
	}

	// They logged in before they acted, so there is no need to search the whole trail.
	var period fleet.AuditPeriod
	if first, err := time.Parse(fleet.AuditTimeLayout, p.first); err == nil {
		period.Since = first.Add(-sso.MaxLifetime)
	}
	if last, err := time.Parse(fleet.AuditTimeLayout, p.last); err == nil {
		period.Until = last.Add(time.Millisecond)
	}
	return names, names.lookUp(ctx, api, p.generated, period)
}
