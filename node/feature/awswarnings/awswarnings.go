// Package awswarnings reports problems with requests made through the AWS-compatible API. Its
// responses have no field for warnings, so they appear in "fleet status" instead. There are two kinds:
//
//   - An SSM client can name a destination for a command's results: a bucket, topic or log group.
//     fleet delivers results only through its own notifications, so a destination that no
//     notification serves gets nothing.
//   - If the API accepts a definition with warnings, it stores them in an annotation.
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

// unservedDestinationWarnings returns a warning for each destination that is not served. It lists
// the windows, associations and commands that use the destination.
func unservedDestinationWarnings(store *state.Store, now time.Time) (all []fleet.Warning) {
	working := workingNotifications(store, now)
	users := map[notification.Gap][]string{} // a Gap is a destination, and why it is not served
	for _, use := range destinationUses(store, now) {
		destinations := notification.ParseDestinations(use.encoded)
		for _, gap := range destinations.Gaps(working, use.scheduledByHosts) {
			if !slices.Contains(users[gap], use.user) {
				users[gap] = append(users[gap], use.user)
			}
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

// A destinationUse has the destinations of one task, association or command.
type destinationUse struct {
	user             string // such as "window nightly"
	encoded          string // for notification.ParseDestinations
	scheduledByHosts bool   // hosts run it on their own schedule
}

// destinationUses returns the destinations of windows, associations and recent commands. It skips
// a definition that cannot be parsed, which package coverage reports.
func destinationUses(store *state.Store, now time.Time) (uses []destinationUse) {
	for _, d := range definitionsWithDestinations(store, fleet.WindowType) {
		w, err := window.Parse(store.DefinedContent(d.Newest().Content))
		if err != nil {
			continue
		}
		for _, task := range w.Tasks {
			encoded := d.Annotation(notification.DestinationsKey(task.Name))
			uses = append(uses, destinationUse{user: "window " + d.Name, encoded: encoded})
		}
	}

	for _, d := range definitionsWithDestinations(store, fleet.AssociationType) {
		a, err := association.Parse(store.DefinedContent(d.Newest().Content))
		if err != nil {
			continue
		}
		uses = append(uses, destinationUse{
			user:             "association " + d.Name,
			encoded:          d.Annotation(notification.DestinationsKey("")), // an association has no tasks
			scheduledByHosts: association.RunsOnHosts(a),
		})
	}

	for _, c := range store.Commands(recentCommands, "") {
		if c.Destinations != "" && now.Sub(time.Unix(0, c.Created)) < recent {
			uses = append(uses, destinationUse{user: "a recent command of " + string(c.Operator), encoded: c.Destinations})
		}
	}
	return uses
}

func definitionsWithDestinations(store *state.Store, definitionType string) (found []*fleet.Definition) {
	prefix := notification.DestinationsKey("")
	isDestinations := func(a fleet.DefinitionAnnotation) bool { return strings.HasPrefix(a.Key, prefix) }
	for _, d := range store.DefinitionsOfType(definitionType) {
		if slices.ContainsFunc(d.Annotations, isDestinations) {
			found = append(found, d)
		}
	}
	return found
}

// workingNotifications returns those that are permitted to send the results of commands.
func workingNotifications(store *state.Store, now time.Time) map[string]*fleet.Notification {
	all := map[string]*fleet.Notification{}
	for _, d := range store.DefinitionsOfType(fleet.NotificationType) {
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
		for _, d := range store.DefinitionsOfType(t.Name) {
			if d.Annotation(fleet.PoliciesAnnotation) != "" && len(parampolicy.Of(d)) == 0 {
				all = append(all, warning.StoredWithWarning.With(t.Noun, d.Name, "its policies have no effect, so it does not expire"))
			}

			text := d.Annotation(fleet.WarningsAnnotation)
			neverExpires := t.Name == definition.SessionDocument
			expired := !neverExpires && now.Sub(time.Unix(0, d.Newest().Stamp)) >= recent
			if text == "" || expired {
				continue
			}

			// The annotation belongs to the whole definition, so it may describe an earlier version.
			var stored fleet.StoredWarnings
			if json.Unmarshal([]byte(text), &stored) == nil && stored.Version == d.Newest().N {
				all = append(all, warning.StoredWithWarning.With(t.Noun, d.Name, strings.Join(stored.Texts, "; ")))
			}
		}
	}
	return all
}
