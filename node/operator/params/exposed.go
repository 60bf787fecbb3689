package params

// Secrets are encrypted to a numbered key, and each rotation increases the number. A former voter
// may still hold the keys up to DescribeSecretKeyResult.Exposed. A value that was ever encrypted
// to one of those is "exposed", and stays so if it is stored again under a newer key.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

// Exposure is what a former voter could know about some secrets.
type Exposure struct {
	Key      fleet.DescribeSecretKeyResult
	Versions []fleet.DefinitionView
	Warnings []fleet.Warning // why Versions may be incomplete
}

// Exposed is like FindExposure, but without the warnings.
func Exposed(ctx context.Context, api *client.Client, all []fleet.DefinitionView) (fleet.DescribeSecretKeyResult, []fleet.DefinitionView, error) {
	e, err := FindExposure(ctx, api, all)
	return e.Key, e.Versions, err
}

// FindExposure finds the versions of the given secrets that a former voter could decrypt, or that
// repeat the value of such a version. It considers only versions that are in use or have a label.
func FindExposure(ctx context.Context, api *client.Client, all []fleet.DefinitionView) (Exposure, error) {
	e := Exposure{Versions: []fleet.DefinitionView{}}
	if err := ops.DescribeSecretKey.Call(ctx, api, fleet.DescribeSecretKeyRequest{}, &e.Key); err != nil {
		return e, err
	}

	inUse := map[string]uint32{} // version by name
	var names []string
	for _, v := range all {
		if definitions.IsSecret(v.Attributes) {
			names = append(names, v.Name)
			inUse[v.Name] = v.Version
		}
	}
	if len(names) == 0 || e.Key.Exposed == 0 {
		return e, nil
	}

	history, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: names, Versions: true})
	if err != nil {
		return e, err
	}

	// Only a secret that once had an exposed key can repeat an exposed value.
	wasExposed := map[string]bool{}
	for _, v := range history.Definitions {
		if definitions.IsSecret(v.Attributes) && keyNumber(&v) <= e.Key.Exposed {
			wasExposed[v.Name] = true
		}
	}

	var compareErrs []error
	for _, v := range history.Definitions {
		used := v.Version == inUse[v.Name] || len(v.Labels) > 0
		if !used || !wasExposed[v.Name] || !definitions.IsSecret(v.Attributes) {
			continue
		}

		exposed, err := hasExposedValue(ctx, api, &v, e.Key.Exposed)
		if err != nil {
			compareErrs = append(compareErrs, fmt.Errorf("%s: %w", v.Name, err))
		} else if exposed {
			e.Versions = append(e.Versions, v)
		}
	}

	if len(compareErrs) > 0 {
		e.Warnings = []fleet.Warning{{
			Message: fmt.Sprintf("cannot compare %s with the exposed ones; %v", operator.Count(len(compareErrs), "new value"), compareErrs[0]),
			Remedy:  "run fleet param ls --exposed with the permission GetSecrets, once all voters are upgraded",
		}}
	}
	e.Warnings = append(e.Warnings, lostHistoryWarnings(history.Definitions, e.Key.Exposed)...)
	return e, ctx.Err()
}

// lostHistoryWarnings names the secrets for which the value to compare with may be gone. Without
// this, a writer could clear the list by removing a secret and storing the same value again.
func lostHistoryWarnings(history []fleet.DefinitionView, lastExposed int) []fleet.Warning {
	byName := map[string][]fleet.DefinitionView{}
	for _, v := range history {
		byName[v.Name] = append(byName[v.Name], v)
	}

	var warnings []fleet.Warning
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if mayHaveLostExposed(byName[name], lastExposed) {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("cannot tell whether %s has an exposed value, because its earlier versions are no longer stored", name),
				Remedy:  "confirm that it was changed after the last voter or root key was replaced",
			})
		}
	}
	return warnings
}

// mayHaveLostExposed reports whether a secret's last exposed version may be missing from its
// versions, which are in ascending order.
//
// That is so if the numbers have a gap between the last stored version with an exposed key and
// the first with a safe key. For example, if version 2 is exposed and the next stored one is 5,
// then 3 and 4 may have been exposed too, and 5 cannot be compared with them.
func mayHaveLostExposed(versions []fleet.DefinitionView, lastExposed int) bool {
	gap := false // versions are missing since the last exposed one
	previous := uint32(0)
	for _, v := range versions {
		if v.Version != previous+1 {
			gap = true
		}
		previous = v.Version

		if !definitions.IsSecret(v.Attributes) {
			continue
		}
		if keyNumber(&v) > lastExposed {
			return gap // later versions have a safe key too
		}
		gap = false // this exposed version replaced the missing ones
	}
	return gap
}

// hasExposedValue reports whether the value of v was ever encrypted to a key up to lastExposed.
func hasExposedValue(ctx context.Context, api *client.Client, v *fleet.DefinitionView, lastExposed int) (bool, error) {
	if keyNumber(v) <= lastExposed {
		return true, nil
	}

	// The voter compares the plaintexts.
	var result fleet.CompareSecretResult
	err := ops.CompareSecret.Call(ctx, api, fleet.CompareSecretRequest{Name: v.Name, Version: v.Version, WithExposed: true}, &result)
	if err == nil && !result.Compared {
		return false, errors.New("you may not read it")
	}
	return result.Equal, err
}
