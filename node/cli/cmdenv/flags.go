package cmdenv

import (
	"github.com/urfave/cli/v2"

	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// WaitFlag bounds commands that wait for hosts.
func WaitFlag() []cli.Flag {
	return []cli.Flag{Opt.Timeout.Define("stop waiting and reading after `DURATION`, such as 30s (default: never)")}
}

// YesFlag returns the --yes (-y) flag.
func YesFlag(usage string) []cli.Flag {
	return []cli.Flag{Opt.Yes.Define(usage, "y")}
}

// OwnerFlag returns the --owner flag, which OwnerOption reads.
func OwnerFlag() []cli.Flag {
	return []cli.Flag{Opt.Owner.Define("make the service account `NAME` the owner, so that it does not depend on your permissions")}
}

// OwnerOption reads --owner. The result is empty if it was not given.
func OwnerOption(c *cli.Context) (fleet.OperatorName, error) {
	if !Opt.Owner.IsSet(c) {
		return "", nil
	}
	if Opt.Owner.Get(c) == string(policy.PatchOwner) {
		return policy.PatchOwner, nil
	}

	name, err := fleet.ParseOperatorName(Opt.Owner.Get(c))
	if err != nil {
		return "", Usagef("--owner: %s", err)
	}
	return name, nil
}

// Opt has the flags that this package reads or defines.
var Opt = flagdef.Bind[struct {
	All, DryRun, Force, Online, Quiet, Stale, Yes flagdef.Bool

	Connect, Exclude, Label, Node, Target flagdef.List

	Args, Context, Credential, Identity, Output, Owner, RootKey, Socket, Timeout flagdef.String
	At, MaxAge, Until, Where                                                     flagdef.String
}]()
