package definitions

// Windows and associations run with their owner's permissions, and can be paused.

import (
	"cmp"
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// Status is the state of a window or association. It is zero if there is none.
type Status struct {
	Owner   fleet.OperatorName
	Paused  bool
	Problem string // why it cannot run
}

// Owned is a new version of a window or association.
type Owned struct {
	Type, Name string
	Content    []byte
	Pause      bool // pause it before the new version can run

	// Status reads the current state.
	Status func() (Status, error)

	// Attributes returns the version's attributes, given the newest version with its content.
	Attributes func(old *fleet.DefinitionView) (map[string]string, error)
}

// OwnerAttributes returns the attributes that name the owner of a new version. old is the
// newest version and may be nil, zero or removed. owner names a service account. If owner is
// empty, a service account that owns old remains the owner; otherwise the signer becomes the
// owner.
func OwnerAttributes(old *fleet.DefinitionView, owner string) map[string]string {
	if old != nil && !old.Removed {
		owner = cmp.Or(owner, old.Attributes[fleet.OwnerAttribute])
	}
	if owner == "" {
		return map[string]string{}
	}
	return map[string]string{fleet.OwnerAttribute: owner}
}

// SettleOwner returns the owner of a version that the caller signs. If the owner attribute
// names the caller, it is redundant and is deleted from attributes.
func SettleOwner(api *client.Client, attributes map[string]string) fleet.OperatorName {
	owner := cmp.Or(fleet.OperatorName(attributes[fleet.OwnerAttribute]), api.Operator())
	if owner == api.Operator() {
		delete(attributes, fleet.OwnerAttribute)
	}
	return owner
}

// Put stores the version. It creates no new version if the content and owner are unchanged,
// unless the status reports a problem: an owner who was removed and added again needs a new
// version.
func (o Owned) Put(ctx context.Context, api *client.Client) (PutResult, error) {
	for try := 1; ; try++ {
		change, result, err := o.plan(ctx, api)
		if err != nil {
			return PutResult{}, err
		}
		if result.Unchanged {
			return result, nil
		}

		if _, err = api.Define(ctx, o.Type, []client.Change{change}); err == nil {
			return result, nil
		}
		if fleet.KindOf(err) != fleet.Conflict || try == MaxTries {
			return PutResult{}, err
		}
	}
}

// plan reads the current state, and returns the change to send and the result if it succeeds.
func (o Owned) plan(ctx context.Context, api *client.Client) (change client.Change, result PutResult, _ error) {
	status, err := o.Status()
	if err != nil {
		return change, result, err
	}
	newest, err := Newest(ctx, api, o.Type, true, o.Name)
	if err != nil {
		return change, result, err
	}

	old := newest[o.Name]
	if err := checkExpected(ctx, o.Type, o.Name, old.Version); err != nil {
		return change, result, err
	}
	attributes, err := o.Attributes(&old)
	if err != nil {
		return change, result, err
	}
	owner := SettleOwner(api, attributes)
	if err := Check(o.Type, o.Name, o.Content, attributes); err != nil {
		return change, result, err
	}

	change = NewVersion(o.Name, o.Content, attributes)
	result = PutResult{Name: o.Name, Version: old.Version + 1}
	if status.Owner == owner && status.Problem == "" && Matches(&old, o.Content, attributes) {
		// Keep the current version, which may still have to be paused.
		change = NewVersion(o.Name, nil, nil)
		result.Version = old.Version
	}
	change.Expect = old.Version
	if o.Pause && !status.Paused {
		change.Labels = []fleet.LabelMove{{Label: fleet.PausedLabel, To: result.Version}}
	}
	result.Unchanged = change.Content == nil && change.Labels == nil
	return change, result, nil
}

// SetPaused pauses or resumes a window or association.
func SetPaused(ctx context.Context, api *client.Client, typ, name string, paused bool) error {
	for try := 1; ; try++ {
		_, err := Label(ctx, api, typ, name, []string{fleet.PausedLabel}, !paused)
		if fleet.KindOf(err) != fleet.Conflict || try == MaxTries {
			return err
		}
	}
}

// NotFound returns the error for a name that has no state, with a similar name if there is one.
func NotFound(ctx context.Context, api *client.Client, typ, name string) error {
	if _, err := Find(ctx, api, typ, name); err != nil {
		return err
	}
	return fleet.Errorf(fleet.NotFound, "%s %q not found", Noun(typ), name)
}
