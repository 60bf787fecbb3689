package cli

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/operator/voters"
)

func (e *env) caCommand() *cli.Command {
	return &cli.Command{
		Name: "ca", Category: categoryNouns, Usage: "the keys that sign hosts' certificates",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "status", Aliases: []string{"ls", "list", "show"}, Usage: "list the issuing keys that count",
				Description: `Each voter has one; what it signed counts while trust.json names it. A key that
was taken out of use counts until the date that is shown, so that hosts have time
to renew.

Example:
  fleet ca status

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.connected(e.caStatus)),
			leaf(&cli.Command{
				Name: "rotate", Usage: "have the voters issue with new keys",
				Description: `Each voter makes another issuing key, which the root key certifies; no private
key travels. What the old ones signed counts for 7 more days, in which every host
that is on renews by itself. A host that was off for longer renews with
"fleet join --rejoin", or by itself when it hears from a voter.

Example:
  fleet ca rotate --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: flags([]cli.Flag{rootKeyFlag()}, yesFlag("do not ask"), outputFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.withRootKey(e.caRotate)),
		},
	}
}

func (e *env) caStatus(c *cli.Context, api *client.Client) error {
	keys, err := voters.Issuers(c.Context, api)
	if err != nil {
		return err
	}
	return e.printIssuers(c, keys)
}

func (e *env) printIssuers(c *cli.Context, keys []voters.Issuer) error {
	ids := []string{}
	t := newTable("NAME", "ID", "KEY", "COUNTS")
	for _, k := range keys {
		counts := "in use"
		if until := time.Unix(0, k.Until.Nanos()); k.Until != 0 {
			counts = "until " + until.UTC().Format(time.RFC3339)
			if until.Before(e.now()) {
				counts = "no more"
			}
		}
		ids = append(ids, k.Fingerprint)
		t.add(k.Name, string(k.InstanceId), k.Fingerprint, counts)
	}
	return e.print(c, result{value: keys, names: ids, table: t.write})
}

func (e *env) caRotate(c *cli.Context, r *voters.Change) error {
	keys, err := r.RotateIssuers(c.Context, func() error {
		return e.confirmUnlessYes(c, fmt.Sprintf("Give the %s of the fleet %s new issuing keys?", count(len(r.Trust.Voters), "voter"), r.API.FleetName()))
	})
	if err != nil {
		return err
	}
	return e.printIssuers(c, keys)
}
