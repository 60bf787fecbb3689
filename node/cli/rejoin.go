package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/system/service"
)

// rejoin brings a host back that lost its fleet: one of them moved, or the host was
// off until its certificate ended.
func (e *env) rejoin(c *cli.Context) error {
	if c.IsSet("token-file") || c.IsSet("node-name") {
		return usagef("--rejoin keeps the host's key and name: it takes neither --token-file nor --node-name").
			WithHint("a new node needs an empty --data-dir: fleet join --token-file FILE")
	}
	addresses, err := checkAddresses("ADDRESS", c.Args().Slice())
	if err != nil {
		return err
	}
	cfg, err := e.hostConfig(c)
	if err != nil {
		return err
	}
	e.sent = true
	r, err := enrol.RejoinHost(c.Context, enrol.RejoinOptions{
		DataDir: cfg.DataDir, Addresses: addresses, Now: e.now, Dial: e.dial,
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(e.out, "fleet  %s  %s\n", escapeCell(r.Name), r.Fleet)
	state := "its certificate is renewed when the voters have found each other"
	if r.Renewed {
		state = "has a certificate of today"
	}
	fmt.Fprintf(e.out, "node        %s  %s  %s\n", escapeCell(r.NodeName), r.Node, state)
	for _, p := range r.Answered {
		fmt.Fprintf(e.out, "answers     %s  %s\n", p.Address, p.Node)
	}
	for _, addr := range r.Silent {
		fmt.Fprintf(e.out, "silent      %s  is asked again until a host of the fleet answers\n", addr)
	}
	for _, warning := range r.Warnings {
		e.warningLines([]fleet.Warning{{Message: warning}})
	}
	if c.Bool("foreground") {
		return e.runAgent(c.Context, cfg, service.NewNotifier(e.getenv))
	}
	if _, err := e.local(c).Status(c.Context); err != nil { // one that runs goes on by itself
		fmt.Fprintf(e.out, "start  %s\n", agentHint(c, cfg))
	}
	return nil
}
