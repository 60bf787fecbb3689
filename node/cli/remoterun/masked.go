package remoterun

// Hosts replace known secrets in output. This file reports that, because a copy of masked output is
// not what the command printed.

import (
	"fmt"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/spec/nodeset"
)

// MaskedCodes maps each stream to the reason code of a result in which it was masked.
var MaskedCodes = map[string]fleet.ReasonCode{fleet.StreamStdout: fleet.StdoutMasked, fleet.StreamStderr: fleet.StderrMasked}

// ReportMasking notes on stderr that hosts have masked their output.
func ReportMasking(env *cmdenv.Env, hosts []string) {
	if len(hosts) > 0 {
		fmt.Fprintf(env.Err, "%s: secrets in the output were replaced with %s; for the exact bytes, use fleet exec or fleet cp\n",
			display.EscapeCell(nodeset.Fold(hosts)), mask.Replacement)
	}
}

// CopiesOutput reports whether stdout is a pipe or file, which a program may take for the hosts' output.
func CopiesOutput(env *cmdenv.Env) bool { return !env.OutTTY && !discardsOutput(env) }

// reportMasking reports the masked results that were printed. If stdout has become an inexact copy, the
// caller must not exit with 0.
func (v *viewer) reportMasking() (inexact bool) {
	var hosts []string
	for _, i := range v.a.Final {
		printed := !v.quiet || i.Status != "Success"
		if printed && (i.Has(fleet.StdoutMasked) || i.Has(fleet.StderrMasked)) {
			hosts = append(hosts, nameOf(i))
			inexact = inexact || i.Has(fleet.StdoutMasked)
		}
	}

	ReportMasking(v.env, hosts)
	return inexact && CopiesOutput(v.env)
}
