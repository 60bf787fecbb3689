// Package awswarnings shows in "fleet status" what the responses of the AWS API have no place for:
// destinations that get nothing, and the warnings of recent changes.
package awswarnings

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/notification"
	"fleet/node/spec/parampolicy"
	"fleet/node/spec/policy"
	"fleet/node/spec/warning"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

const (
	recent         = 24 * time.Hour
	recentCommands = 1000
	maxWarnings    = 20 // of each code
)

// Host is the voter that the part runs on.
type Host interface {
	Store() *state.Store
	Stamp() time.Time
}

// Part reports the warnings.
type Part struct{ host Host }

// New returns a voter's part.
func New(host Host) *Part { return &Part{host} }

// Run waits until ctx ends.
func (*Part) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// FleetWarnings returns the warnings of the current state.
func (p *Part) FleetWarnings() []fleet.Warning {
	store := p.host.Store().Snapshot()
	now := p.host.Stamp()
	return slices.Concat(limitWarnings(unservedDestinationWarnings(store, now)), limitWarnings(storedWarnings(store, now)))
}

func limitWarnings(all []fleet.Warning) []fleet.Warning {
	if len(all) <= maxWarnings {
		return all
	}
	return append(all[:maxWarnings], warning.MoreWork(all[0].Code, len(all)-maxWarnings))
}

// unservedDestinationWarnings returns a warning for each destination that is not served, with what names it.
func unservedDestinationWarnings(store *state.Store, now time.Time) (all []fleet.Warning) {
	working := workingNotifications(store, now)
	users := map[notification.Gap][]string{}
	add := func(user, stored string, recurs bool) {
		d := notification.ParseDestinations(stored)
		for _, gap := range d.Gaps(working, recurs) {
			if !slices.Contains(users[gap], user) {
				users[gap] = append(users[gap], user)
			}
		}
	}

	isDestinations := func(a fleet.DefinitionAnnotation) bool {
		return strings.HasPrefix(a.Key, notification.DestinationsKey(""))
	}
	windows := store.Definitions(fleet.WindowType, "", "", 0)
	associations := store.Definitions(fleet.AssociationType, "", "", 0)
	for _, d := range slices.Concat(windows, associations) {
		if !slices.ContainsFunc(d.Annotations, isDestinations) {
			continue
		}

		content := store.DefinedContent(d.Newest().Content)
		if d.Type == fleet.AssociationType {
			if a, err := association.Parse(content); err == nil { // package coverage reports one that cannot be read
				add("association "+d.Name, d.Annotation(notification.DestinationsKey("")), association.RunsOnHosts(a))
			}
		} else if w, err := window.Parse(content); err == nil {
			for _, task := range w.Tasks {
				add("window "+d.Name, d.Annotation(notification.DestinationsKey(task.Name)), false)
			}
		}
	}

	for _, c := range store.Commands(recentCommands, "") {
		if c.Destinations != "" && now.Sub(time.Unix(0, c.Created)) < recent {
			add("a recent command of "+string(c.Operator), c.Destinations, false)
		}
	}

	sorted := slices.SortedFunc(maps.Keys(users), func(a, b notification.Gap) int {
		return cmp.Or(cmp.Compare(a.Destination, b.Destination), cmp.Compare(a.Reason, b.Reason))
	})
	for _, gap := range sorted {
		all = append(all, warning.DestinationUnserved.With(gap.Destination, fleet.FewOf(users[gap]), gap.Reason, gap.Remedy))
	}
	return all
}

// workingNotifications returns those that are permitted to send the results of commands.
func workingNotifications(store *state.Store, now time.Time) map[string]*fleet.Notification {
	all := map[string]*fleet.Notification{}
	for _, d := range store.Definitions(fleet.NotificationType, "", "", 0) {
		if d.Newest().Removed {
			continue
		}
		p, err := statewriter.PermitNotification(store.View, d.Newest(), now.UnixNano())
		if err == nil && notification.MissingForPreset(policy.Of(p.Owner), "command") == "" {
			all[d.Name] = p.Notification
		}
	}
	return all
}

// storedWarnings returns the warnings that the AWS API stored with recent versions. Those about fields
// that never have an effect do not expire.
func storedWarnings(store *state.Store, now time.Time) (all []fleet.Warning) {
	for _, t := range definition.Types {
		for _, d := range store.Definitions(t.Name, "", "", 0) {
			if d.Annotation(fleet.PoliciesAnnotation) != "" && len(parampolicy.Of(d)) == 0 {
				all = append(all, warning.StoredWithWarning.With(t.Noun, d.Name, "its policies have no effect, so it does not expire"))
			}

			text := d.Annotation(fleet.WarningsAnnotation)
			current := t.Name == definition.SessionDocument || now.Sub(time.Unix(0, d.Newest().Stamp)) < recent
			if text == "" || !current {
				continue
			}

			var stored fleet.StoredWarnings
			if json.Unmarshal([]byte(text), &stored) == nil && stored.Version == d.Newest().N {
				all = append(all, warning.StoredWithWarning.With(t.Noun, d.Name, strings.Join(stored.Texts, "; ")))
			}
		}
	}
	return all
}
