package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/operator/setup"
	"fleet/node/system/config"
)

func (e *env) uninstallCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "uninstall", Category: categoryHost, Usage: "remove the service from this host, with --purge all of fleet's data",
		Description: `It lists what it removes and asks first. Without --purge the host keeps its
identity: "fleet agent --service" brings the service back. The host's row stays
in the fleet until "fleet node rm NAME"; "fleet leave", before this, is the
clean way. What a package installed goes with the package.

Example:
  fleet uninstall
  fleet uninstall --purge --yes

Exit codes: 0 done, 1 it failed, 4 not root, 64 usage`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "purge", Usage: "also remove the data directory with this host's keys, and the configuration"},
			&cli.BoolFlag{Name: "yes", Usage: "do not ask"},
			&cli.BoolFlag{Name: "force", Usage: "also when this host votes: the quorum then has one voter less that answers"},
			&cli.StringFlag{Name: "config", Usage: "`FILE` with the configuration of the host (default: the service's)"},
		},
	}, 0, 0, e.uninstall)
}

func (e *env) uninstall(c *cli.Context) error {
	manager, err := e.manager()
	if err != nil {
		if !c.Bool("purge") {
			return err // there is no service to remove
		}
		manager = nil
	}
	sources := config.Sources{File: firstOf(c.String("config"), e.getenv("FLEET_CONFIG")), FileRequired: c.String("config") != "", Getenv: e.getenv}
	r, err := setup.PlanRemoval(c.Context, manager, sources, c.Bool("purge"))
	if err != nil {
		return err
	}
	if len(r.Paths) == 0 && r.Data == "" && r.Config == "" && !r.Status.Running {
		fmt.Fprintln(e.err, "there is nothing to remove")
		return nil
	}
	if err := r.Check(c.Context, c.Bool("force")); err != nil {
		return err
	}
	e.listRemoval(r)
	if !c.Bool("yes") {
		if err := e.confirm("Remove this?"); err != nil {
			return err
		}
	}
	if err := r.Apply(c.Context); err != nil {
		return err
	}
	fmt.Fprintln(e.out, "removed")
	if r.Host != nil && !r.Left && (!r.Voter || r.Others > 0) { // else there is nobody left who keeps rows
		// By its ID: another host may have its name by now.
		fmt.Fprintf(e.err, "the row of %s stays in fleet %s: fleet node rm %s, on a host that stays, forgets it\n",
			escapeCell(r.Host.NodeName), escapeCell(r.Host.Name), r.Host.Node)
	}
	return nil
}

func (e *env) listRemoval(r *setup.Removal) {
	if r.Status.Running {
		fmt.Fprintf(e.err, "stops    the service, %s; commands that run on this host are ended\n", r.Status.State)
	}
	for _, p := range r.Paths {
		fmt.Fprintf(e.err, "removes  %s\n", p)
	}
	if r.Data != "" {
		fmt.Fprintf(e.err, "removes  %s with everything in it: this host's keys, journal and outputs, and its copy of what was decided\n", r.Data)
	}
	if r.Config != "" {
		fmt.Fprintf(e.err, "removes  %s\n", r.Config)
	}
	if r.Status.Packaged {
		fmt.Fprintln(e.err, "keeps    the program and the service file, which belong to a package")
	}
	if r.Data == "" && r.Host != nil {
		fmt.Fprintln(e.err, "keeps    the data directory and the configuration (--purge removes them)")
	}
	if r.Manager != nil {
		fmt.Fprintln(e.err, "keeps    what the system's log holds of it")
	}
	if r.Voter {
		fmt.Fprintf(e.err, "%s  %s votes: the quorum keeps %d of its %d voters\n", e.paint(e.errTTY, yellow, "WARNING"), escapeCell(r.Host.NodeName), r.Others, r.Others+1)
	}
}
