package run

import (
	"slices"

	"fleet/node/lib/lazyregexp"
)

// uninstallCall is like rebootCall, for "fleet uninstall".
var uninstallCall = lazyregexp.New(`(?im)` + statementStart + wrapperPrograms + programDirectory + `fleet +uninstall` + wordEnd)

// Uninstalls reports whether a bound command removes the agent that would report its result.
func (c *Command) Uninstalls() bool {
	return slices.ContainsFunc(c.request.Parameters["commands"], uninstallCall.MatchString)
}
