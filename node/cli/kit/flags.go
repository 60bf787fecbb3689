package kit

import (
	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
)

// WaitFlag bounds commands that wait for hosts.
func WaitFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "timeout", Usage: "stop waiting and reading after `DURATION`, such as 30s (default: never)"}}
}

func YesFlag(usage string) []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: usage}}
}

func OwnerFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "owner", Usage: "make the service account `NAME` the owner, so that it does not depend on your permissions"}}
}

// OwnerOption reads --owner. The result is empty if it was not given.
func OwnerOption(c *cli.Context) (fleet.OperatorName, error) {
	if !c.IsSet("owner") {
		return "", nil
	}
	name, err := fleet.ParseOperatorName(c.String("owner"))
	if err != nil {
		return "", Usagef("--owner: %s", err)
	}
	return name, nil
}

// RawValues is a flag that may be repeated and keeps each value as it is. The
// library's own lists trim spaces, and replace what is not UTF-8.
type RawValues []string

// copied is what the library sets under the other names of the flag, whose
// value is this same one. No argument can hold a NUL.
const copied = "\x00"

func (r *RawValues) Set(s string) error {
	if s != copied {
		*r = append(*r, s)
	}
	return nil
}

func (r *RawValues) String() string { return "" }

func (r *RawValues) Serialize() string { return copied }
