package params

import (
	"context"
	"errors"
	"fmt"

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

// Exposed finds the versions of the given secrets that a former voter could decrypt, or that
// repeat the value of such a version. It considers only versions that are in use or have a label.
func Exposed(ctx context.Context, api *client.Client, all []fleet.DefinitionView) (Exposure, error) {
	e := Exposure{Versions: []fleet.DefinitionView{}}
	if err := ops.DescribeSecretKey.Call(ctx, api, fleet.DescribeSecretKeyRequest{}, &e.Key); err != nil {
		return e, err
	}

	inUse := map[string]uint32{}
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
	wasExposed := map[string]bool{}
	for _, v := range history.Definitions {
		if definitions.IsSecret(v.Attributes) && keyNumber(&v) <= e.Key.Exposed {
			wasExposed[v.Name] = true
		}
	}

	var uncompared []error
	for _, v := range history.Definitions {
		used := v.Version == inUse[v.Name] || len(v.Labels) > 0
		if !used || !wasExposed[v.Name] || !definitions.IsSecret(v.Attributes) {
			continue
		}

		exposed, err := hasExposedValue(ctx, api, &v, e.Key.Exposed)
		if err != nil {
			uncompared = append(uncompared, fmt.Errorf("%s: %w", v.Name, err))
		} else if exposed {
			e.Versions = append(e.Versions, v)
		}
	}

	if len(uncompared) > 0 {
		e.Warnings = []fleet.Warning{{
			Message: fmt.Sprintf("cannot compare %s with the exposed ones; %v", operator.Count(len(uncompared), "new value"), uncompared[0]),
			Remedy:  "run fleet param ls --exposed with the permission GetSecrets, once all voters are upgraded",
		}}
	}
	return e, ctx.Err()
}

// hasExposedValue reports whether the value of v was ever encrypted to a key up to lastExposed.
func hasExposedValue(ctx context.Context, api *client.Client, v *fleet.DefinitionView, lastExposed int) (bool, error) {
	if keyNumber(v) <= lastExposed {
		return true, nil
	}

	// A voter on 0.4.0 rejects this request, because it has no digest.
	var result fleet.CompareSecretResult
	err := ops.CompareSecret.Call(ctx, api, fleet.CompareSecretRequest{Name: v.Name, Version: v.Version, WithExposed: true}, &result)
	if err == nil && !result.Compared {
		return false, errors.New("you may not read it")
	}
	return result.Equal, err
}
