package agentcmd

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator/setup"
	"fleet/node/spec/warning"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// replaceUsage is the usage text of --force.
var replaceUsage = "overwrite a newer binary in " + filepath.Dir(service.InstallPath) + " and a service file that fleet did not write"

// enrolFlags returns the flags that control how the agent starts after enrollment.
func enrolFlags() []cli.Flag {
	return []cli.Flag{
		opt.Foreground.Define("run the agent in this terminal or container instead of as a service"),
		opt.EnrollOnly.Define("enroll without starting the agent; start it later with \"fleet agent\""),
		hostconfig.Opt.Force.Define(replaceUsage),
	}
}

// planServiceInstall plans the service installation. It returns nil with --foreground or --enroll-only.
func planServiceInstall(env *cmdenv.Env, c *cli.Context, cfg *config.Config) (*setup.Plan, error) {
	foreground := opt.Foreground.Get(c)
	enrollOnly := opt.EnrollOnly.Get(c)
	switch {
	case foreground && enrollOnly:
		return nil, cmdenv.Usagef("--foreground cannot be used with --enroll-only")
	case foreground || enrollOnly:
		return nil, nil
	}
	return planService(env, c, cfg)
}

// resumeEnrollment completes init or join on a host that is already enrolled. An earlier run may have
// been interrupted, or the same command may run at every start.
func resumeEnrollment(env *cmdenv.Env, c *cli.Context, cfg *config.Config, f *enrollment.Fleet) error {
	name := hostconfig.Opt.NodeName.Get(c)
	nameDiffers := name != "" && name != f.NodeName
	if nameDiffers && enrollment.Moved(cfg.DataDir, env.Now()) {
		return fleet.Errorf(fleet.Conflict, "%s was not enrolled: %s has the identity of %s, from another machine",
			name, cfg.DataDir, f.NodeName).
			WithHint("%s", warning.MachineChanged.Remedy)
	}

	fmt.Fprintf(env.Out, "fleet       %s  %s\n", display.EscapeCell(f.Name), f.Fleet)
	fmt.Fprintf(env.Out, "node        %s  %s  enrolled already\n", display.EscapeCell(f.NodeName), f.Node)
	if nameDiffers {
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("this host is named %s, not %s", f.NodeName, name),
			Remedy:  fmt.Sprintf("fleet node rename %s %s", f.Node, name),
		}})
	}

	wantsService := !opt.Foreground.Get(c) && !opt.EnrollOnly.Get(c)
	mustReinstall := opt.OpenFirewall.Get(c) // the rules are installed with the service
	if wantsService && !mustReinstall && serviceReady(c.Context, env, cfg, f.Node) {
		fmt.Fprintln(env.Out, "service     already running")
		warnOfHost(c.Context, env, cfg)
		return nil
	}

	plan, err := planServiceInstall(env, c, cfg)
	if err != nil {
		return err
	}
	printStartHint(env, c, cfg)
	return startAfterEnroll(env, c, cfg, plan)
}

// serviceReady reports whether the service is enabled, is running as host id and can reach the quorum.
func serviceReady(ctx context.Context, env *cmdenv.Env, cfg *config.Config, id fleet.NodeID) bool {
	manager, err := env.Manager()
	if err != nil {
		return false
	}

	unit, unitErr := manager.Status(ctx)
	agent, agentErr := client.OpenLocal(cfg.Socket).Status(ctx)
	if unitErr != nil || agentErr != nil {
		return false
	}
	return unit.Running && !unit.Disabled && agent.InstanceId == id && agent.QuorumReachable
}

// printLocations prints where the host keeps its files.
func printLocations(env *cmdenv.Env, cfg *config.Config, p *setup.Plan) {
	if p == nil {
		fmt.Fprintf(env.Out, "data        %s\n", cfg.DataDir)
		return
	}
	_, logs := p.Manager.Commands()
	fmt.Fprintf(env.Out, "config      %s   data %s   logs %s\n", p.Spec.Config, cfg.DataDir, logs)
}

func printStartHint(env *cmdenv.Env, c *cli.Context, cfg *config.Config) {
	if opt.EnrollOnly.Get(c) {
		fmt.Fprintf(env.Out, "start it    %s\n", hostconfig.AgentHint(c, cfg))
	}
}

// startAfterEnroll starts the service or runs the agent in the foreground, unless
// --enroll-only is set.
func startAfterEnroll(env *cmdenv.Env, c *cli.Context, cfg *config.Config, p *setup.Plan) error {
	switch {
	case p != nil:
		err := startService(c.Context, env, p)
		warnOfHost(c.Context, env, cfg)
		return err
	case opt.EnrollOnly.Get(c):
		return nil
	}
	return runAgent(c.Context, env, cfg, service.NewNotifier(env.Getenv))
}
