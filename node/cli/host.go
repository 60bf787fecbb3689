package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/cluster/enrol"
	"fleet/node/feature/doorway"
	"fleet/node/fleet"
	"fleet/node/lib/logging"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// stopTimeout bounds an orderly end of the agent.
const stopTimeout = 20 * time.Second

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
func (e *env) checkService(c *cli.Context, cfg *config.Config) (*setup.Plan, error) {
	switch foreground, only := c.Bool("foreground"), c.Bool("enroll-only"); {
	case foreground && only:
		return nil, usagef("--foreground cannot be used with --enroll-only")
	case foreground || only:
		return nil, nil
	}
	return e.planService(c, cfg)
}

// resume does what is left to do on a host that is of its fleet already: its enrolment
// may have been cut off, or whoever starts this host types the same each time.
func (e *env) resume(c *cli.Context, cfg *config.Config, f *enrol.Fleet) error {
	fmt.Fprintf(e.out, "fleet       %s  %s\n", escapeCell(f.Name), f.Fleet)
	fmt.Fprintf(e.out, "node        %s  %s  enrolled already\n", escapeCell(f.NodeName), f.Node)
	if name := c.String("node-name"); name != "" && name != f.NodeName {
		e.warningLines([]fleet.Warning{{Message: fmt.Sprintf("this host is named %s, not %s", f.NodeName, name),
			Remedy: fmt.Sprintf("fleet node rename %s %s", f.Node, name)}})
	}
	if !c.Bool("foreground") && !c.Bool("enroll-only") {
		if manager, err := e.manager(); err == nil {
			service, err := manager.Status(c.Context)
			local, lerr := client.OpenLocal(cfg.Socket).Status(c.Context)
			if err == nil && lerr == nil && service.Running && local.InstanceId == f.Node && local.QuorumReachable {
				fmt.Fprintln(e.out, "service     runs: there is nothing left to do")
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
func (e *env) locations(cfg *config.Config, p *setup.Plan) {
	if p == nil {
		fmt.Fprintf(e.out, "data        %s\n", cfg.DataDir)
		return
	}
	_, logs := p.Manager.Commands()
	fmt.Fprintf(e.out, "config      %s   data %s   logs %s\n", p.Spec.Config, cfg.DataDir, logs)
}

func (e *env) startHint(c *cli.Context, cfg *config.Config) {
	if c.Bool("enroll-only") {
		fmt.Fprintf(e.out, "start it    %s\n", agentHint(c, cfg))
	}
}

// settle is what comes after enrolment.
func (e *env) settle(c *cli.Context, cfg *config.Config, p *setup.Plan) error {
	switch {
	case p != nil:
		return e.startService(c.Context, p)
	case c.Bool("enroll-only"):
		return nil
	}
	return e.runAgent(c.Context, cfg, service.NewNotifier(e.getenv))
}

// hostConfig reads the configuration of this host.
func (e *env) hostConfig(c *cli.Context) (*config.Config, error) {
	sources, err := e.configSources(c)
	if err != nil {
		return nil, err
	}
	return config.Load(sources)
}

// configSources is where the configuration of this host comes from.
func (e *env) configSources(c *cli.Context) (config.Sources, error) {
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
		File: firstOf(c.String("config"), e.getenv("FLEET_CONFIG"), config.DefaultFile), FileRequired: c.String("config") != "",
		Getenv: e.getenv, Flags: given,
	}, nil
}

// logger is what an agent logs with, and its levels. With events it logs there
// instead of to the standard error.
func (e *env) logger(cfg *config.Config, events logging.Events) (*slog.Logger, *logging.Levels) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(cfg.Log.Level)); err != nil {
		level = slog.LevelInfo // config has checked it
	}
	form := logging.Form(cfg.Log.Format)
	if form == logging.Text && logging.ToJournal(e.err, e.getenv) {
		form = logging.Journal
	}
	levels := logging.NewLevels(level)
	if events != nil {
		return logging.NewEvents(events, levels), levels
	}
	return logging.New(e.err, form, levels), levels
}

func (e *env) agentCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "agent", Category: categoryHost, Usage: "run the agent of an enrolled host, in this terminal or as a service",
		Description: `Run the agent. The first Ctrl-C stops it gracefully, the second immediately.

--service installs and starts the service, as "fleet init" and "fleet join" do, or
restarts it. Where cgroups are available (see "fleet status"), commands keep running
during a restart and the new agent reports their results.

Example:
  fleet agent --data-dir ` + config.DefaultDataDir + `
  fleet agent --service

Exit codes: 0 stopped or ready, 1 failed, 3 no quorum, 64 usage error`,
		Flags: flags([]cli.Flag{
			&cli.BoolFlag{Name: "service", Usage: "install and start the service, or restart it if it is running"},
			&cli.BoolFlag{Name: "force", Usage: "with --service: " + replaceUsage},
		}, hostFlags()),
	}, 0, 0, func(c *cli.Context) error {
		if !c.Bool("service") {
			// What is wrong with the configuration is for the manager's log too.
			return service.Supervised(c.Context, e.getenv, func(ctx context.Context, notify *service.Notifier) error {
				cfg, err := e.hostConfig(c)
				if err != nil {
					return err
				}
				return e.runAgent(ctx, cfg, notify)
			})
		}
		cfg, err := e.hostConfig(c)
		if err != nil {
			return err
		}
		if _, _, err := enrol.OpenDir(cfg.DataDir); err != nil {
			return err
		}
		p, err := e.planService(c, cfg)
		if err != nil {
			return err
		}
		e.sent = true
		e.finishes()
		return e.startService(c.Context, p)
	})
}

// runAgent runs a host until ctx is done or it fails.
func (e *env) runAgent(ctx context.Context, cfg *config.Config, notify *service.Notifier) error {
	e.sent = true
	log, levels := e.logger(cfg, notify.Events())
	tell := func(err error) { // the agent runs also when nobody listens
		if err != nil {
			log.Warn("service manager not told", "err", err)
		}
	}
	started := sync.OnceFunc(notify.Starting(tell))
	defer started()
	limits, err := cfg.Limits(process.TotalMemory())
	if err != nil {
		return err
	}
	signers, err := cfg.UpgradeSigners()
	if err != nil {
		return err
	}
	auditors, required, err := cfg.Auditors()
	if err != nil {
		return err
	}
	policy := doorway.Policy{Auditors: auditors, Required: required}
	policy.RemoteForwarding, policy.AgentForwarding = cfg.Forwarding()
	policy.Syslog, policy.SyslogSocket = cfg.Syslog()
	cgroups := process.OpenCgroups()
	n, err := node.New(node.Config{
		DataDir: cfg.DataDir, Listen: cfg.Listen, Advertise: cfg.Advertise, Socket: cfg.Socket, Metrics: cfg.Metrics, Version: e.version,
		Parameters: cfg.ParametersAddress(),
		AskFrom:    cfg.AskFromHosts(), DiskBudget: cfg.Budget(), AuditRetention: cfg.Retention(), Logger: log, Levels: levels,
		Keeper: e.keeper, Signers: signers, Sessions: policy, Inventory: cfg.InventoryDir(),
		Cgroups: cgroups, Outlive: e.keeps && cgroups.Outlive(), Restart: e.keeps, Limits: process.Limits{Tasks: limits.Processes, Memory: limits.Memory, CPU: limits.CPU},
		At: failpoints(), Direct: direct(), Settings: cfg.Settings(),
	})
	if err != nil {
		return err
	}
	stop := func() error {
		tell(notify.Stopping())
		within, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
		return n.Stop(within)
	}
	if err := n.Start(ctx); err != nil {
		return errors.Join(err, stop())
	}
	status := n.LocalStatus()
	log.Info("agent started", "version", e.version, "commit", e.commit, "fleet", status.FleetName, "node", n.ID(), "name", n.Name(), "role", status.Role,
		"data", cfg.DataDir, "listen", cfg.Listen, "addr", n.Address(), "socket", cfg.Socket, "containment", cgroups, "next", nextStep(cfg))
	started()
	// Ready for the manager: it serves. That no voter has answered yet is no
	// reason to be started again.
	tell(notify.Ready("waiting for a voter"))
	var alive <-chan time.Time
	if every := notify.Interval(); every > 0 {
		ticker := time.NewTicker(every)
		defer ticker.Stop()
		alive = ticker.C
	}
	ready := n.Ready()
	for {
		select {
		case <-ready:
			log.Info("agent ready", "node", n.ID())
			tell(notify.State("member of " + status.FleetName))
			ready = nil
		case <-alive:
			// Asks every part that could hang. If one does, nothing is said, and
			// the manager ends this process with all its goroutines in the log.
			n.LocalStatus()
			tell(notify.Alive())
		case <-n.Restart():
			log.Info("agent ends for its new program to start", "node", n.ID())
			return stop()
		case <-n.Done():
			return n.Err()
		case <-ctx.Done():
			log.Info("agent stops", "node", n.ID())
			return stop()
		}
	}
}

// nextStep is what a person who started the agent may type.
func nextStep(cfg *config.Config) string {
	if cfg.Socket == config.DefaultSocket {
		return "fleet status"
	}
	return "fleet status --socket " + cfg.Socket
}

// agentHint is how to run the agent with this configuration.
func agentHint(c *cli.Context, cfg *config.Config) string {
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
