// Package freezes stores change freezes, and finds the window runs that they skip.
package freezes

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/window"
)

// Freeze is the newest version of a stored freeze.
type Freeze struct {
	Name     string             `json:"Name"`
	Version  uint32             `json:"Version"`
	Operator fleet.OperatorName `json:"Operator"`
	Modified fleet.Instant      `json:"Modified"`
	fleet.Freeze
}

func fromView(v *fleet.DefinitionView) (*Freeze, error) {
	f, err := window.ParseFreeze(v.Bytes())
	if err != nil {
		return nil, fmt.Errorf("cannot read the freeze %s: %w", v.Name, err)
	}
	return &Freeze{Name: v.Name, Version: v.Version, Operator: v.Operator, Modified: v.Modified, Freeze: *f}, nil
}

// Find returns the freeze NAME or NAME:VERSION.
func Find(ctx context.Context, api *client.Client, name string) (*Freeze, error) {
	v, err := definitions.Find(ctx, api, fleet.FreezeType, name)
	if err != nil {
		return nil, err
	}
	return fromView(v)
}

// List returns all freezes, by name.
func List(ctx context.Context, api *client.Client) ([]*Freeze, error) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.FreezeType, Contents: true})
	if err != nil {
		return nil, err
	}

	readable, err := definitions.Readable(ctx, fleet.FreezeType, found.Definitions)
	if err != nil {
		return nil, err
	}

	all := make([]*Freeze, len(readable))
	for i := range all {
		all[i], err = fromView(&readable[i])
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Remaining returns the periods that have not ended, by start.
func Remaining(f *fleet.Freeze, now time.Time) []fleet.FreezePeriod {
	periods := slices.DeleteFunc(slices.Clone(f.Periods), func(p fleet.FreezePeriod) bool { return !p.Until.After(now) })
	slices.SortStableFunc(periods, func(a, b fleet.FreezePeriod) int { return a.From.Compare(b.From) })
	return periods
}

// Check returns the stored form of a freeze, or the reason why the fleet would reject it.
func Check(name string, f *fleet.Freeze) ([]byte, error) {
	content, err := window.Encode(f)
	if err != nil {
		return nil, err
	}
	return content, definitions.Check(fleet.FreezeType, name, content, nil)
}

// Put stores a freeze. It creates no version if the only difference is that the stored one
// still lists periods that have ended, so an unchanged calendar can be imported regularly.
func Put(ctx context.Context, api *client.Client, name string, f *fleet.Freeze, now time.Time) (definitions.PutResult, error) {
	content, err := Check(name, f)
	if err != nil {
		return definitions.PutResult{}, err
	}

	const withContents = true
	newest, err := definitions.Newest(ctx, api, fleet.FreezeType, withContents, name)
	if err != nil {
		return definitions.PutResult{}, err
	}
	if old := newest[name]; matchesRemaining(&old, content, now) {
		return definitions.PutResult{Name: name, Version: old.Version, Unchanged: true}, nil
	}

	version := definitions.NewVersion(name, content, nil)
	done, err := definitions.Put(ctx, api, fleet.FreezeType, []client.Change{version}, nil)
	if err != nil {
		return definitions.PutResult{}, err
	}
	return done[0], nil
}

// matchesRemaining reports whether content equals a stored freeze without the periods that have
// ended. A freeze that was removed or cannot be parsed matches nothing.
func matchesRemaining(stored *fleet.DefinitionView, content []byte, now time.Time) bool {
	freeze, err := window.ParseFreeze(stored.Bytes())
	if err != nil || stored.Removed {
		return false
	}

	freeze.Periods = Remaining(freeze, now)
	remaining, err := window.Encode(freeze)
	return err == nil && bytes.Equal(remaining, content)
}

// State returns "upcoming", "active" or "ended".
func State(f *fleet.Freeze, now time.Time) string {
	switch remaining := Remaining(f, now); {
	case len(remaining) == 0:
		return "ended"
	case remaining[0].From.After(now):
		return "upcoming"
	}
	return "active"
}

// Nearest returns the current or next period, or else the one that ended last. It returns
// nil if there are no periods.
func Nearest(f *fleet.Freeze, now time.Time) *fleet.FreezePeriod {
	if remaining := Remaining(f, now); len(remaining) > 0 {
		return &remaining[0]
	}
	if len(f.Periods) == 0 {
		return nil
	}
	last := slices.MaxFunc(f.Periods, func(a, b fleet.FreezePeriod) int { return a.Until.Compare(b.Until) })
	return &last
}
