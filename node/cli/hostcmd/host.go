package hostcmd

import (
	"context"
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

// hostFlags returns the flags that override the host configuration.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		opt.Config.Define("configuration `FILE` (default " + config.DefaultFile + ", if it exists)"),
		opt.DataDir.Define("data directory `DIR` for keys, journal and replicated state (default " + config.DefaultDataDir + ")"),
		opt.Listen.Define("`ADDRESS:PORT` to listen on, TCP and UDP (default :7790)"),
		opt.Advertise.Define("`IP:PORT` at which other hosts reach this one (default: detected from the route)"),
		kit.Opt.Socket.Define("`PATH` of the local socket (default " + config.DefaultSocket + ", or inside a non-default data directory)"),
		opt.LogLevel.Define("debug, info, warn or error (default info)"),
		opt.LogFormat.Define("text or json (default text)"),
		opt.DiskBudget.Define("total `SIZE` of command output and history, journal, recordings and inventory, but not the Raft log (default 1GiB)"),
	}
}

// replaceUsage is the usage text of --force.
var replaceUsage = "overwrite a newer binary in " + filepath.Dir(service.InstallPath) + " and a service file that fleet did not write"

// enrolFlags returns the flags that control how the agent starts after enrollment.
func enrolFlags() []cli.Flag {
	return []cli.Flag{
		opt.Foreground.Define("run the agent in this terminal or container instead of as a service"),
		opt.EnrollOnly.Define("enroll without starting the agent; start it later with \"fleet agent\""),
		opt.Force.Define(replaceUsage),
	}
}

// checkService plans the service installation. It returns nil with --foreground or --enroll-only.
func checkService(env *kit.Env, c *cli.Context, cfg *config.Config) (*setup.Plan, error) {
	foreground := opt.Foreground.Get(c)
	enrollOnly := opt.EnrollOnly.Get(c)
	switch {
	case foreground && enrollOnly:
		return nil, kit.Usagef("--foreground cannot be used with --enroll-only")
	case foreground || enrollOnly:
		return nil, nil
	}
	return PlanService(env, c, cfg)
}

// resume completes init or join on a host that is already enrolled. An earlier run may have
// been interrupted, or the same command may run at every start.
func resume(env *kit.Env, c *cli.Context, cfg *config.Config, f *enrol.Fleet) error {
	name := opt.NodeName.Get(c)
	nameDiffers := name != "" && name != f.NodeName
	if nameDiffers && enrol.Moved(cfg.DataDir, env.Now()) {
		return fleet.Errorf(fleet.Conflict, "%s was not enrolled: %s has the identity of %s, from another machine",
			name, cfg.DataDir, f.NodeName).
			WithHint("%s", warning.MachineChanged.Remedy)
	}

	fmt.Fprintf(env.Out, "fleet       %s  %s\n", kit.EscapeCell(f.Name), f.Fleet)
	fmt.Fprintf(env.Out, "node        %s  %s  enrolled already\n", kit.EscapeCell(f.NodeName), f.Node)
	if nameDiffers {
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("this host is named %s, not %s", f.NodeName, name),
			Remedy:  fmt.Sprintf("fleet node rename %s %s", f.Node, name),
		}})
	}

	wantsService := !opt.Foreground.Get(c) && !opt.EnrollOnly.Get(c)
	if wantsService && serviceReady(c.Context, env, cfg, f.Node) {
		fmt.Fprintln(env.Out, env.Wording("service     runs: there is nothing left to do", "service     already running"))
		warnOfHost(c.Context, env, cfg)
		return nil
	}

	plan, err := checkService(env, c, cfg)
	if err != nil {
		return err
	}
	startHint(env, c, cfg)
	return startAfterEnroll(env, c, cfg, plan)
}

// serviceReady reports whether the service is running as host id and can reach the quorum.
func serviceReady(ctx context.Context, env *kit.Env, cfg *config.Config, id fleet.NodeID) bool {
	manager, err := env.Manager()
	if err != nil {
		return false
	}

	unit, unitErr := manager.Status(ctx)
	agent, agentErr := client.OpenLocal(cfg.Socket).Status(ctx)
	if unitErr != nil || agentErr != nil {
		return false
	}
	return unit.Running && agent.InstanceId == id && agent.QuorumReachable
}

// printLocations prints where the host keeps its files.
func printLocations(env *kit.Env, cfg *config.Config, p *setup.Plan) {
	if p == nil {
		fmt.Fprintf(env.Out, "data        %s\n", cfg.DataDir)
		return
	}
	_, logs := p.Manager.Commands()
	fmt.Fprintf(env.Out, "config      %s   data %s   logs %s\n", p.Spec.Config, cfg.DataDir, logs)
}

func startHint(env *kit.Env, c *cli.Context, cfg *config.Config) {
	if opt.EnrollOnly.Get(c) {
		fmt.Fprintf(env.Out, "start it    %s\n", AgentHint(c, cfg))
	}
}

// startAfterEnroll starts the service or runs the agent in the foreground, unless
// --enroll-only is set.
func startAfterEnroll(env *kit.Env, c *cli.Context, cfg *config.Config, p *setup.Plan) error {
	switch {
	case p != nil:
		defer warnOfHost(c.Context, env, cfg)
		return startService(c.Context, env, p)
	case opt.EnrollOnly.Get(c):
		return nil
	}
	return runAgent(c.Context, env, cfg, service.NewNotifier(env.Getenv))
}

// HostConfig reads the configuration of this host.
func HostConfig(env *kit.Env, c *cli.Context) (*config.Config, error) {
	sources, err := configSources(env, c)
	if err != nil {
		return nil, err
	}
	return config.Load(sources)
}

// configSources returns the file, environment and flags that configure this host.
func configSources(env *kit.Env, c *cli.Context) (config.Sources, error) {
	given := map[string]string{}
	overrides := kit.FlagNames(opt.NodeName, opt.DataDir, opt.Listen, opt.Advertise, kit.Opt.Socket,
		opt.LogLevel, opt.LogFormat, opt.DiskBudget)
	for _, name := range overrides {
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
		File:         kit.FirstOf(opt.Config.Get(c), env.Getenv("FLEET_CONFIG"), config.DefaultFile),
		FileRequired: opt.Config.Get(c) != "",
		Getenv:       env.Getenv,
		Flags:        given,
	}, nil
}

// AgentHint returns the command line that runs the agent with this configuration.
func AgentHint(c *cli.Context, cfg *config.Config) string {
	flags := []struct{ name, value string }{
		{"config", opt.Config.Get(c)},
		{"data-dir", cfg.DataDir},
		{"listen", cfg.Listen},
		{"advertise", cfg.Advertise},
		{"socket", cfg.Socket},
	}

	words := []string{"fleet", "agent"}
	for _, flag := range flags {
		if c.IsSet(flag.name) {
			words = append(words, "--"+flag.name, flag.value)
		}
	}
	return strings.Join(words, " ")
}
