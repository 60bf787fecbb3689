// Package hostconfig reads the local host's configuration from its file, the environment and flags.
// It also works out how to start the agent with that configuration.
package hostconfig

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// Opt has the flags that this package reads or defines.
var Opt = flagdef.Bind[struct {
	Force flagdef.Bool

	Advertise, Config, DataDir, DiskBudget, Listen, LogFormat, LogLevel, NodeName flagdef.String
}]()

// Flags returns the flags that override the host configuration.
func Flags() []cli.Flag {
	return []cli.Flag{
		Opt.Config.Define("configuration `FILE` (default " + config.DefaultFile + ", if it exists)"),
		Opt.DataDir.Define("data directory `DIR` for keys, journal and replicated state (default " + config.DefaultDataDir + ")"),
		Opt.Listen.Define("`ADDRESS:PORT` to listen on, TCP and UDP (default :7790)"),
		Opt.Advertise.Define("`IP:PORT` at which other hosts reach this one (default: detected from the route)"),
		cmdenv.Opt.Socket.Define("`PATH` of the local socket (default " + config.DefaultSocket + ", or inside a non-default data directory)"),
		Opt.LogLevel.Define("debug, info, warn or error (default info)"),
		Opt.LogFormat.Define("text or json (default text)"),
		Opt.DiskBudget.Define("total `SIZE` of command output and history, journal, recordings and inventory, but not the Raft log (default 1GiB)"),
	}
}

// Load reads the configuration of this host.
func Load(env *cmdenv.Env, c *cli.Context) (*config.Config, error) {
	sources, err := Sources(env, c)
	if err != nil {
		return nil, err
	}
	return config.Load(sources)
}

// Sources returns the file, environment and flags that configure this host.
func Sources(env *cmdenv.Env, c *cli.Context) (config.Sources, error) {
	given := map[string]string{}
	overrides := flagdef.Names(Opt.NodeName, Opt.DataDir, Opt.Listen, Opt.Advertise, cmdenv.Opt.Socket,
		Opt.LogLevel, Opt.LogFormat, Opt.DiskBudget)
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
		File:         cmdenv.FirstOf(Opt.Config.Get(c), env.Getenv("FLEET_CONFIG"), config.DefaultFile),
		FileRequired: Opt.Config.Get(c) != "",
		Getenv:       env.Getenv,
		Flags:        given,
	}, nil
}

// File is the path of the configuration file.
func File(env *cmdenv.Env, c *cli.Context) (string, error) {
	file, err := filepath.Abs(cmdenv.FirstOf(Opt.Config.Get(c), env.Getenv("FLEET_CONFIG"), config.DefaultFile))
	if err != nil {
		return "", fmt.Errorf("--config: %w", err)
	}
	return file, nil
}

// AgentHint returns the command line that runs the agent with this configuration.
func AgentHint(c *cli.Context, cfg *config.Config) string {
	flags := []struct{ name, value string }{
		{"config", Opt.Config.Get(c)},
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

// PlanService plans the installation of the service. It checks that the service can be
// installed, and that it will use the same configuration as this command.
func PlanService(env *cmdenv.Env, c *cli.Context, cfg *config.Config) (*setup.Plan, error) {
	manager, err := env.Manager()
	if err != nil {
		return nil, err
	}

	startedByFleet := env.Getenv(process.MarkVariable) != "" || env.Getenv("FLEET_SESSION") != ""
	if runtime.GOOS != "linux" && startedByFleet {
		return nil, fleet.Errorf(fleet.Conflict, "cannot reinstall the service from a fleet command or session, which would end before it starts the service again").
			WithHint("run it in a terminal on the host, or from a scheduled task")
	}
	if runtime.GOOS == "darwin" {
		env.Notes([]string{"support for macOS is experimental and has never been tested there; try a spare host first"})
	}

	program, err := env.Program()
	if err != nil {
		return nil, fmt.Errorf("locate this binary: %w", err)
	}
	file, err := File(env, c)
	if err != nil {
		return nil, err
	}

	return setup.PlanService(c.Context, manager, service.Spec{
		Binary:  program,
		Version: env.Version,
		Config:  file,
		DataDir: cfg.DataDir,
		Force:   Opt.Force.Get(c),
		Warn:    func(w fleet.Warning) { env.WarningLines([]fleet.Warning{w}) },
	}, cfg)
}
