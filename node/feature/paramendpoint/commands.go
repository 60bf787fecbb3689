package paramendpoint

// This file reads parameters for the commands that the agent runs. They use the same cache as
// applications, and likewise need a grant: a rule that lets this host read the parameters below a
// path.

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/paramstore"
)

// Secret returns a version of a parameter for use in a command.
func (e *Endpoint) Secret(ctx context.Context, name string, version uint32) (string, error) {
	v, err := e.Parameter(ctx, name, fmt.Sprint(version))
	if err != nil {
		return "", err
	}
	return v.Content, nil
}

// Parameter returns a parameter for use in a command, which reads with root's permissions.
// selector is a version, a label, or "" for the default.
func (e *Endpoint) Parameter(ctx context.Context, name, selector string) (*paramstore.Version, error) {
	v, err := e.parameter(ctx, name, selector, allowCached)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.NotFound { // the grant or version may be newer than the cache
		return e.parameter(ctx, name, selector, forceFetch)
	}
	return v, err
}

func (e *Endpoint) parameter(ctx context.Context, name, selector string, force bool) (*paramstore.Version, error) {
	e.loadCache() // a command can start before Run does
	entry, age, err := e.read(ctx, force)
	if err != nil {
		return nil, err
	}
	entry, err = e.cache.refetchIfPaused(ctx, entry)
	if err != nil {
		return nil, err
	}

	if !entry.allows(name, func(user string) bool { return user == "root" }) {
		return nil, fleet.Errorf(fleet.Denied, "no grant lets this host read %s%s", name, e.noteDenial(age)).
			WithHint("to create a grant: fleet param grant put %s --label KEY=VALUE", name)
	}

	if v := selectVersion(entry.find(name), selector); v != nil {
		return v, nil
	}
	if selector == "" {
		return nil, fleet.Errorf(fleet.NotFound, "the parameter %s does not exist", name)
	}
	return nil, fleet.Errorf(fleet.NotFound, "version %s of %s is not available on this host", selector, name)
}
