package run

import "fleet/node/lib/lazyregexp"

// uninstallCall is like rebootCall, for "fleet uninstall".
var uninstallCall = lazyregexp.New(`^` + wrapperPrograms + programDirectory + `fleet +uninstall($| )`)

// Uninstalls reports whether a bound command removes the agent that would report its result.
func (c *Command) Uninstalls() bool {
	return calls(c.request.Parameters, uninstallCall.MatchString)
}
