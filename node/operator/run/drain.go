package run

import (
	"maps"
	"strconv"
	"strings"
	"unicode"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
)

// Drain returns a command that takes hosts out of service until they are released. The scripts are lines,
// and any of them can be empty.
func Drain(reason string, before, after, health []string) (*Command, error) {
	switch {
	case len(reason) > fleet.MaxHoldReason || strings.ContainsFunc(reason, unicode.IsControl):
		return nil, operator.Usagef("--reason must be one line of at most %d bytes", fleet.MaxHoldReason)
	case len(before) > 0 && len(after) == 0:
		return nil, operator.Usagef("--before requires --after, which returns the host to service when you release it")
	}

	parameters := map[string][]string{"Before": before, "After": after, "Health": health}
	if reason != "" {
		parameters["Reason"] = []string{reason}
	}
	return holdCommand(document.Drain, parameters)
}

// Release returns a command that ends the holds of hosts, except those of other people than the caller and holder.
// after and health replace the stored scripts, unless they are empty. With force, the holds end without a
// health check, and even if a script fails.
func Release(holder string, after, health []string, force bool) (*Command, error) {
	if force && len(health) > 0 {
		return nil, operator.Usagef("--force cannot be used with --health")
	}

	parameters := map[string][]string{"After": after, "Health": health}
	if holder != "" {
		parameters["Holder"] = []string{holder}
	}
	if force {
		parameters["Force"] = []string{strconv.FormatBool(force)}
	}
	return holdCommand(document.Release, parameters)
}

func holdCommand(name string, parameters map[string][]string) (*Command, error) {
	// A role can allow a document without its scripts, and then rejects even empty ones.
	maps.DeleteFunc(parameters, func(_ string, values []string) bool { return len(values) == 0 })

	c, err := BuiltIn(name, parameters, Options{})
	if err != nil {
		return nil, err
	}
	fleet.RequireCapability(c.request.Parameters, fleet.CanHold)
	return c, nil
}
