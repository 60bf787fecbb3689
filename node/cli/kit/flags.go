package kit

import (
	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
)

// WaitFlag bounds commands that wait for hosts.
func WaitFlag() []cli.Flag {
	return []cli.Flag{Opt.Timeout.Define("stop waiting and reading after `DURATION`, such as 30s (default: never)")}
}

func YesFlag(usage string) []cli.Flag {
	return []cli.Flag{Opt.Yes.Define(usage, "y")}
}

func OwnerFlag() []cli.Flag {
	return []cli.Flag{Opt.Owner.Define("make the service account `NAME` the owner, so that it does not depend on your permissions")}
}

// OwnerOption reads --owner. The result is empty if it was not given.
func OwnerOption(c *cli.Context) (fleet.OperatorName, error) {
	if !Opt.Owner.IsSet(c) {
		return "", nil
	}
	name, err := fleet.ParseOperatorName(Opt.Owner.Get(c))
	if err != nil {
		return "", Usagef("--owner: %s", err)
	}
	return name, nil
}

// rawValues is a flag that may be repeated and keeps each value as it is. The
// library's own lists trim spaces, and replace what is not UTF-8.
type rawValues []string

// copied is the sentinel that urfave/cli sets on the flag's aliases, which share this value.
// No real argument can contain a NUL.
const copied = "\x00"

func (r *rawValues) Set(s string) error {
	if s != copied {
		*r = append(*r, s)
	}
	return nil
}

func (r *rawValues) String() string { return "" }

func (r *rawValues) Serialize() string { return copied }

// Opt has the flags that this package reads or defines.
var Opt = Bind[struct {
	All, DryRun, Online, Quiet, Stale, Yes Bool

	Connect, Exclude, Label, Node, Target List

	Args, Context, Credential, Identity, Output, Owner, RootKey, Socket, Timeout String
	At, MaxAge, Until, Where                                                     String
}]()
