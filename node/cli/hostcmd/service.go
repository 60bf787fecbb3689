package hostcmd

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/kit"
	"fleet/node/fleet"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// PlanService plans the installation of the service. It checks that the service can be
// installed, and that it will use the same configuration as this command.
func PlanService(env *kit.Env, c *cli.Context, cfg *config.Config) (*setup.Plan, error) {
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
	file, err := configFile(env, c)
	if err != nil {
		return nil, err
	}

	return setup.PlanService(c.Context, manager, service.Spec{
		Binary:  program,
		Version: env.Version,
		Config:  file,
		DataDir: cfg.DataDir,
		Force:   opt.Force.Get(c),
		Warn:    func(w fleet.Warning) { env.WarningLines([]fleet.Warning{w}) },
	}, cfg)
}

// configFile is the path of the configuration file.
func configFile(env *kit.Env, c *cli.Context) (string, error) {
	file, err := filepath.Abs(kit.FirstOf(opt.Config.Get(c), env.Getenv("FLEET_CONFIG"), config.DefaultFile))
	if err != nil {
		return "", fmt.Errorf("--config: %w", err)
	}
	return file, nil
}

// startService applies the plan and reports the result.
func startService(ctx context.Context, env *kit.Env, p *setup.Plan) error {
	took, log, err := p.Apply(ctx, env.ReadyTimeout)
	if len(log) > 0 {
		fmt.Fprintln(env.Err, "last lines of the agent's log:")
	}
	for _, line := range log {
		fmt.Fprintf(env.Err, "  %s\n", kit.EscapeCell(line))
	}
	if err == nil {
		fmt.Fprintf(env.Out, "service     ready after %s, started at boot\n", kit.Short(took))
	}
	return err
}
