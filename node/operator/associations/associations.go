// Package associations stores State Manager's associations, follows their rollouts, and
// reads their status on hosts.
package associations

import (
	"context"
	"fmt"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/window"
)

// Resolve turns an association as it was written into the form that is stored, as
// windows.ResolveWith does, and validates it. Errors name the field.
func Resolve(ctx context.Context, api *client.Client, store commandbuild.Store, a *fleet.Association, now time.Time) (notes []string, err error) {
	return ResolveAs(ctx, api, store, a, now, windows.ResolveWith)
}

// ResolveAs is Resolve with a choice of how hosts and documents are resolved.
func ResolveAs(ctx context.Context, api *client.Client, store commandbuild.Store, a *fleet.Association, now time.Time,
	resolve windows.Resolver) (notes []string, err error) {
	association.Normalize(a)
	if err := association.CheckInstallSchedule(a); err != nil {
		return nil, err
	}
	if _, err := association.TimetableOf(association.ScheduleOf(a), now); err != nil {
		return nil, err
	}
	if len(a.Targets) == 0 && !association.IsTargetless(a) {
		// Fail here, because the errors from ResolveWith are worded for windows.
		return nil, association.Check(a)
	}

	w := association.Rollout(a) // w shares its targets with a
	if notes, err = resolve(ctx, api, store, w); err != nil {
		return nil, association.WithoutTask(err)
	}
	a.Pinned = w.Tasks[0].Pinned
	return notes, association.Check(a)
}

// Put stores an association that Resolve has accepted. owner is as for windows.Put.
func Put(ctx context.Context, api *client.Client, name string, a *fleet.Association, owner fleet.OperatorName,
	pause bool) (definitions.PutResult, error) {
	content, err := association.Encode(a)
	if err != nil {
		return definitions.PutResult{}, err
	}

	return definitions.Owned{
		Type:    fleet.AssociationType,
		Name:    name,
		Content: content,
		Pause:   pause,
		Status: func() (definitions.Status, error) {
			found, err := api.Associations(ctx, name)
			if err != nil {
				return definitions.Status{}, err
			}
			if len(found) == 0 {
				return definitions.Status{}, nil
			}
			return StatusOf(&found[0]), nil
		},
		Attributes: func(old *fleet.DefinitionView) (map[string]string, error) {
			return definitions.OwnerAttributes(old, string(owner)), nil
		},
	}.Put(ctx, api)
}

// StatusOf returns the status of an association. Waiting for canaries is not a problem.
func StatusOf(v *fleet.AssociationView) definitions.Status {
	if WaitsForCanaries(v) {
		return definitions.Status{Owner: v.Owner, Paused: v.Paused}
	}
	return definitions.Status{Owner: v.Owner, Paused: v.Paused, Problem: v.Problem}
}

// WaitsForCanaries reports whether a rollout will start once a canary is online.
func WaitsForCanaries(v *fleet.AssociationView) bool {
	return v.Pending && fleet.HasReason(fleet.NoCanary, v.Problem, v.ProblemCode)
}

// List returns the state of all associations that the caller can read, by name.
func List(ctx context.Context, api *client.Client) ([]fleet.AssociationView, error) {
	return api.Associations(ctx, "")
}

// State returns the state of one association. If there is none, the error suggests a similar name.
func State(ctx context.Context, api *client.Client, name string) (*fleet.AssociationView, error) {
	if err := window.CheckName(name); err != nil { // an empty name would match all
		return nil, err
	}
	found, err := api.Associations(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, definitions.NotFound(ctx, api, fleet.AssociationType, name)
	}
	return &found[0], nil
}

// Content returns the newest version of an association.
func Content(ctx context.Context, api *client.Client, name string) (*fleet.Association, error) {
	if _, err := State(ctx, api, name); err != nil {
		return nil, err
	}
	return contentOf(ctx, api, name, fleet.SelectNewest)
}

// Active returns the version of an association that hosts currently apply.
func Active(ctx context.Context, api *client.Client, v *fleet.AssociationView) (*fleet.Association, error) {
	return contentOf(ctx, api, v.Name, fmt.Sprint(v.ActiveVersion))
}

// Newest returns the latest version of an association, which may not be active yet.
func Newest(ctx context.Context, api *client.Client, v *fleet.AssociationView) (*fleet.Association, error) {
	return contentOf(ctx, api, v.Name, fmt.Sprint(v.Version))
}

func contentOf(ctx context.Context, api *client.Client, name, selector string) (*fleet.Association, error) {
	v, err := definitions.Find(ctx, api, fleet.AssociationType, name+":"+selector)
	if err != nil {
		return nil, err
	}
	return association.Parse(v.Bytes())
}

// SetPaused pauses or resumes an association, and returns its state from before.
func SetPaused(ctx context.Context, api *client.Client, name string, paused bool) (*fleet.AssociationView, error) {
	before, err := State(ctx, api, name)
	if err != nil {
		return nil, err
	}
	if before.Paused == paused {
		return before, nil
	}
	return before, definitions.SetPaused(ctx, api, fleet.AssociationType, name, paused)
}

// History returns the newest rollouts of an association, even a removed one, or of all if
// name is empty. A limit of 0 returns all.
func History(ctx context.Context, api *client.Client, name string, limit int) ([]fleet.ExecutionView, error) {
	rollouts, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.AssociationType, Name: name}, limit)
	if err == nil && len(rollouts) == 0 && name != "" {
		_, err = State(ctx, api, name) // report a mistyped name instead of an empty history
	}
	return rollouts, err
}
