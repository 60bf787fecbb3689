package gateway

// What windows and associations have in common: they run documents with their owner's permissions.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
)

// settleOwner sets the owner of a new version. A service account that owns the old version
// remains the owner. Otherwise the owner is the access key's service account or, if it has
// none, the caller.
func (c *call) settleOwner(ctx context.Context, old *fleet.DefinitionView, ch *change) error {
	if owner := cmp.Or(ch.Attributes[fleet.OwnerAttribute], c.key.Owner); owner != "" {
		ch.Attributes[fleet.OwnerAttribute] = owner
	}
	was := cmp.Or(fleet.OperatorName(old.Attributes[fleet.OwnerAttribute]), old.Operator)
	owner := definitions.SettleOwner(c.api, ch.Attributes)
	if was == "" || old.Removed || was == owner {
		return nil
	}

	// With --owner, the operator has chosen whose permissions apply.
	if c.key.Owner == "" {
		if err := c.checkTakeover(ctx, ch.Name, was); err != nil {
			return err
		}
	}
	c.warn(fmt.Sprintf("the owner of %s changes from %s to %s, whose permissions now decide which hosts run it", ch.Name, was, owner))
	return nil
}

// warnOfPins warns when a document is pinned to a version or its pin changes. SSM users would
// expect the document's default version to be followed.
func (c *call) warnOfPins(old, pins map[string]fleet.DocumentPin, follows bool) {
	if follows && len(old) > 0 {
		c.warn("its documents are no longer pinned, so anyone who can edit them can run anything as its owner")
	}
	for _, reference := range slices.Sorted(maps.Keys(pins)) {
		pin := pins[reference]
		was, pinned := old[reference]
		if !pinned && !strings.Contains(reference, ":") {
			c.warn(fmt.Sprintf("document %s is pinned to version %d; to follow its updates, set DocumentVersion to $DEFAULT",
				reference, pin.Version))
		} else if pinned && was != pin {
			c.warn(fmt.Sprintf("document %s is now pinned to version %d instead of %d", reference, pin.Version, was.Version))
		}
	}
}

func isVersionNumber(version string) bool {
	_, err := strconv.ParseUint(version, 10, 32)
	return err == nil
}

var parameterReference = regexp.MustCompile(`\{\{\s*ssm(-secure)?:`)

// checkParameterReferences rejects new references that would reach hosts as literal text.
func checkParameterReferences(documentName string, parameters, old map[string][]string) error {
	// These built-in documents resolve references themselves.
	if strings.HasPrefix(documentName, "Fleet-") && documentName != scriptDocument {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		isSource := strings.EqualFold(name, "sourceInfo") // exempt, because references to download credentials are resolved
		changed := !slices.Equal(parameters[name], old[name])
		if !isSource && changed && slices.ContainsFunc(parameters[name], parameterReference.MatchString) {
			return unsupported("{{ssm:...}} in the value of the parameter %.100q", name).
				WithHint("put the reference into the document instead")
		}
	}
	return nil
}
