package hostcmd

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/kit"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/operator/setup"
	"fleet/node/spec/warning"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// hostFlags are what a host is told, in any way that config knows.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "config", Usage: "configuration `FILE` (default " + config.DefaultFile + ", if it exists)"},
		&cli.StringFlag{Name: "data-dir", Usage: "data directory `DIR` for keys, journal and replicated state (default " + config.DefaultDataDir + ")"},
		&cli.StringFlag{Name: "listen", Usage: "`ADDRESS:PORT` to listen on, TCP and UDP (default :7790)"},
		&cli.StringFlag{Name: "advertise", Usage: "`IP:PORT` at which other hosts reach this one (default: detected from the route)"},
		&cli.StringFlag{Name: "socket",
			Usage: "`PATH` of the local socket (default " + config.DefaultSocket + ", or inside a non-default data directory)"},
		&cli.StringFlag{Name: "log-level", Usage: "debug, info, warn or error (default info)"},
		&cli.StringFlag{Name: "log-format", Usage: "text or json (default text)"},
		&cli.StringFlag{Name: "disk-budget", Usage: "total `SIZE` of command output and history, journal, recordings and inventory, but not the Raft log (default 1GiB)"},
	}
}

// replaceUsage says what --force is for.
var replaceUsage = "overwrite a newer binary in " + filepath.Dir(service.Place) + " and a service file that fleet did not write"

// enrolFlags say what follows enrolment.
func enrolFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "foreground", Usage: "run the agent in this terminal or container instead of as a service"},
		&cli.BoolFlag{Name: "enroll-only", Usage: "enrol without starting the agent; start it later with \"fleet agent\""},
		&cli.BoolFlag{Name: "force", Usage: replaceUsage},
	}
}

// checkService plans the service, unless a flag says what follows instead.
func (e *CLI) checkService(c *cli.Context, cfg *config.Config) (*setup.Plan, error) {
	switch foreground, only := c.Bool("foreground"), c.Bool("enroll-only"); {
	case foreground && only:
		return nil, kit.Usagef("--foreground cannot be used with --enroll-only")
	case foreground || only:
		return nil, nil
	}
	return e.PlanService(c, cfg)
}

// resume does what is left to do on a host that is of its fleet already: its enrolment
// may have been cut off, or whoever starts this host types the same each time.
func (e *CLI) resume(c *cli.Context, cfg *config.Config, f *enrol.Fleet) error {
	if name := c.String("node-name"); name != "" && name != f.NodeName && enrol.Moved(cfg.DataDir, e.Now()) {
		return fleet.Errorf(fleet.Conflict, "%s was not enrolled: %s has the identity of %s, from another machine", name, cfg.DataDir, f.NodeName).
			WithHint("%s", warning.MachineChanged.Remedy)
	}
	fmt.Fprintf(e.Out, "fleet       %s  %s\n", kit.EscapeCell(f.Name), f.Fleet)
	fmt.Fprintf(e.Out, "node        %s  %s  enrolled already\n", kit.EscapeCell(f.NodeName), f.Node)
	if name := c.String("node-name"); name != "" && name != f.NodeName {
		e.WarningLines([]fleet.Warning{{Message: fmt.Sprintf("this host is named %s, not %s", f.NodeName, name),
			Remedy: fmt.Sprintf("fleet node rename %s %s", f.Node, name)}})
	}
	if !c.Bool("foreground") && !c.Bool("enroll-only") {
		if manager, err := e.Manager(); err == nil {
			service, err := manager.Status(c.Context)
			local, lerr := client.OpenLocal(cfg.Socket).Status(c.Context)
			if err == nil && lerr == nil && service.Running && local.InstanceId == f.Node && local.QuorumReachable {
				fmt.Fprintln(e.Out, "service     runs: there is nothing left to do")
				e.warnOfHost(c.Context, cfg)
				return nil
			}
		}
	}
	plan, err := e.checkService(c, cfg)
	if err != nil {
		return err
	}
	e.startHint(c, cfg)
	return e.settle(c, cfg, plan)
}

// locations prints where the host keeps its files.
func (e *CLI) locations(cfg *config.Config, p *setup.Plan) {
	if p == nil {
		fmt.Fprintf(e.Out, "data        %s\n", cfg.DataDir)
		return
	}
	_, logs := p.Manager.Commands()
	fmt.Fprintf(e.Out, "config      %s   data %s   logs %s\n", p.Spec.Config, cfg.DataDir, logs)
}

func (e *CLI) startHint(c *cli.Context, cfg *config.Config) {
	if c.Bool("enroll-only") {
		fmt.Fprintf(e.Out, "start it    %s\n", AgentHint(c, cfg))
	}
}

// settle is what comes after enrolment.
func (e *CLI) settle(c *cli.Context, cfg *config.Config, p *setup.Plan) error {
	switch {
	case p != nil:
		defer e.warnOfHost(c.Context, cfg)
		return e.startService(c.Context, p)
	case c.Bool("enroll-only"):
		return nil
	}
	return e.runAgent(c.Context, cfg, service.NewNotifier(e.Getenv))
}

// HostConfig reads the configuration of this host.
func (e *CLI) HostConfig(c *cli.Context) (*config.Config, error) {
	sources, err := e.configSources(c)
	if err != nil {
		return nil, err
	}
	return config.Load(sources)
}

// configSources is where the configuration of this host comes from.
func (e *CLI) configSources(c *cli.Context) (config.Sources, error) {
	given := map[string]string{}
	for _, name := range []string{"node-name", "data-dir", "listen", "advertise", "socket", "log-level", "log-format", "disk-budget"} {
		if c.IsSet(name) {
			given[name] = c.String(name)
		}
	}
	for _, name := range []string{"data-dir", "socket"} {
		if given[name] == "" {
			continue
		}
		abs, err := filepath.Abs(given[name])
		if err != nil {
			return config.Sources{}, fmt.Errorf("--%s: %w", name, err)
		}
		given[name] = abs
	}
	return config.Sources{
		File: kit.FirstOf(c.String("config"), e.Getenv("FLEET_CONFIG"), config.DefaultFile), FileRequired: c.String("config") != "",
		Getenv: e.Getenv, Flags: given,
	}, nil
}

// AgentHint is how to run the agent with this configuration.
func AgentHint(c *cli.Context, cfg *config.Config) string {
	words := []string{"fleet", "agent"}
	for _, f := range [][2]string{
		{"config", c.String("config")}, {"data-dir", cfg.DataDir}, {"listen", cfg.Listen}, {"advertise", cfg.Advertise},
		{"socket", cfg.Socket},
	} {
		if c.IsSet(f[0]) {
			words = append(words, "--"+f[0], f[1])
		}
	}
	return strings.Join(words, " ")
}
