package run

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/bashism"
	"fleet/node/trust/ops"
)

// KeepListed returns a script as the user typed it, if one of their roles allows exactly that text.
// Otherwise it returns lines unchanged, even with an error.
//
// The client adds a preamble to a script with bash syntax, which makes it run in bash (see
// bashism.SwitchLines). A role that lists the permitted scripts would deny the changed text.
func KeepListed(ctx context.Context, api *client.Client, lines []string) (kept, notes []string, err error) {
	typed := bashism.TypedLines(lines)
	if slices.Equal(typed, lines) || !api.Limited() {
		return lines, nil, nil
	}

	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return lines, nil, err
	}
	for _, role := range caller.Roles {
		if listsScript(role, typed) {
			return typed, []string{"role " + role.Name + " lists this exact script, so it runs with /bin/sh, which may misread its bash syntax"}, nil
		}
	}
	return lines, nil, nil
}

// listsScript reports whether a role has every line among the allowed values of one parameter.
func listsScript(role fleet.HeldRole, lines []string) bool {
	for _, rule := range role.Rules {
		for _, document := range rule.Documents {
			for _, allowed := range document.Parameters {
				unlisted := func(line string) bool { return !slices.Contains(allowed, line) }
				if !slices.ContainsFunc(lines, unlisted) {
					return true
				}
			}
		}
	}
	return false
}

// keepListed applies KeepListed to the command's script, if it has one.
func (c *Command) keepListed(ctx context.Context, api *client.Client) (notes []string, err error) {
	if lines := c.request.Parameters["commands"]; lines != nil {
		c.request.Parameters["commands"], notes, err = KeepListed(ctx, api, lines)
	}
	return notes, err
}
