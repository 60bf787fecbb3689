package definitions

import (
	"context"
	"fmt"
	"maps"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
)

// PutResult is the outcome for one name.
type PutResult struct {
	Name      string `json:"Name"`
	Version   uint32 `json:"Version"`
	Unchanged bool   `json:"Unchanged,omitempty"` // the content was already current
}

// MaxTries limits the attempts at a change that conflicts with concurrent ones.
const MaxTries = 5

// NewVersion returns the change that gives a name new content.
func NewVersion(name string, content []byte, attributes map[string]string) client.Change {
	return client.Change{DefineItem: fleet.DefineItem{Name: name, Attributes: attributes}, Content: content}
}

// ChangedNames returns the name of each change.
func ChangedNames(changes []client.Change) []string {
	return operator.Map(changes, func(c client.Change) string { return c.Name })
}

// Check returns the reason why the fleet would reject a version, if there is one.
func Check(typ, name string, content []byte, attributes map[string]string) error {
	t, err := definition.ByName(typ)
	if err != nil {
		return err
	}
	return t.Check(name, content, attributes)
}

// Matches reports whether a version has the given content and attributes.
func Matches(v *fleet.DefinitionView, content []byte, attributes map[string]string) bool {
	return v.SHA256 == fleet.Sum(content).String() && maps.Equal(v.Attributes, attributes)
}

// Put creates a version of each item whose content or attributes differ from the newest
// version's. If ifVersion is set, it must be the newest version. Otherwise Put retries when
// someone else changes a name at the same time.
func Put(ctx context.Context, api *client.Client, typ string, items []client.Change, ifVersion *uint32) ([]PutResult, error) {
	const withContents = false // digests are enough to compare
	storedEarlier := map[string]bool{}
	for try := 1; ; try++ {
		newest, err := Newest(ctx, api, typ, withContents, ChangedNames(items)...)
		if err != nil {
			return nil, err
		}

		results := make([]PutResult, 0, len(items))
		var changes []client.Change
		for _, item := range items {
			current := newest[item.Name] // version 0 for a new name
			if err := checkExpected(ctx, typ, item.Name, current.Version); err != nil {
				return nil, err
			}

			// The fleet rejects a change with a conflict unless Expect is the newest version. An item
			// with an outdated ifVersion is therefore sent even if its content matches.
			item.Expect = current.Version
			if ifVersion != nil {
				item.Expect = *ifVersion
			}
			if Matches(&current, item.Content, item.Attributes) && item.Expect == current.Version {
				results = append(results, PutResult{Name: item.Name, Version: current.Version, Unchanged: !storedEarlier[item.Name]})
				continue
			}

			changes = append(changes, item)
			results = append(results, PutResult{Name: item.Name, Version: item.Expect + 1})
		}
		if len(changes) == 0 {
			return results, nil
		}

		done, err := api.Define(ctx, typ, changes)
		if err == nil {
			return results, nil
		}
		if fleet.KindOf(err) != fleet.Conflict || ifVersion != nil || try == MaxTries {
			return results, err
		}

		// Some items may have been stored before the conflict. The next try must not report
		// them as unchanged.
		for _, d := range done {
			storedEarlier[d.Name] = true
		}
	}
}

// Pin describes a definition whose "default" label points to a different version than the one
// just written or exported, so that the labeled version stays in use.
type Pin struct {
	Type    string `json:"Type"`
	Name    string `json:"Name"`
	Version uint32 `json:"Version"` // the version in use
}

// Warnings explains pins and how to remove them.
func Warnings(pins []Pin) (warnings []fleet.Warning) {
	for _, p := range pins {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf(`%s %s is pinned to version %d by the label "default": newer versions are not used`,
				TypeName(p.Type), p.Name, p.Version),
			Remedy: fmt.Sprintf("to use the newest version: %s label %s default --remove", Command(p.Type), p.Name),
		})
	}
	return warnings
}

// PinWarnings warns about each newly stored version that is not used because of a pin.
// It also warns of a parameter that expires, because that needs the same request.
func PinWarnings(ctx context.Context, api *client.Client, typ string, done []PutResult) (warnings []fleet.Warning) {
	var names []string
	for _, d := range done {
		if d.Version > 1 { // a first version has no older one to be pinned to
			names = append(names, d.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	inUse, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Names: names})
	if err != nil { // only warn, because the version is already stored
		return []fleet.Warning{{
			Message: fmt.Sprintf("cannot check which version is in use: %v", err),
			Remedy:  Command(typ) + " versions NAME",
		}}
	}

	for i := range inUse.Definitions {
		v := &inUse.Definitions[i]
		if v.Version < v.Newest {
			warnings = append(warnings, Warnings([]Pin{{typ, v.Name, v.Version}})...)
		}
		warnings = append(warnings, expiryWarnings(v)...)
	}
	return warnings
}
