package agentcmd

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/feature/sessionbroker"
	"fleet/node/fleet"
	"fleet/node/lib/heap"
	"fleet/node/lib/logging"
	"fleet/node/lib/sleep"
	"fleet/node/system/config"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// stopTimeout bounds the agent's graceful shutdown.
const stopTimeout = 20 * time.Second

// newLogger returns the agent's logger and its levels. It logs to events if that is non-nil, and
// otherwise to stderr.
func newLogger(env *cmdenv.Env, cfg *config.Config, events logging.Events) (*slog.Logger, *logging.Levels) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(cfg.Log.Level)); err != nil {
		level = slog.LevelInfo // already validated by config
	}

	form := logging.Form(cfg.Log.Format)
	if form == logging.Text && logging.ToJournal(env.Err, env.Getenv) {
		form = logging.Journal
	}

	levels := logging.NewLevels(level)
	if events != nil {
		return logging.NewEvents(events, levels), levels
	}
	return logging.New(env.Err, form, levels), levels
}

// AgentCommand returns "fleet agent".
func AgentCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf("debug", "info", "warn", "error"), "LEVEL", "--log-level")
	env.Offer(cmdenv.OneOf("text", "json"), "--log-format")
	return env.Leaf(&cli.Command{
		Name: "agent", Category: cmdenv.CategoryHost, Usage: "run the agent of an enrolled host, in this terminal or as a service",
		Description: `Run the agent. The first Ctrl-C stops it gracefully, the second immediately.

--service installs and starts the service, as "fleet init" and "fleet join" do, or
restarts it. Where cgroups are available (see "fleet status"), commands keep running
during a restart and the new agent reports their results.

Example:
  fleet agent --data-dir ` + config.DefaultDataDir + `
  fleet agent --service

Exit codes: 0 stopped or ready, 1 failed, 3 no quorum, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Service.Define("install and start the service, or restart it if it is running"),
			hostconfig.Opt.Force.Define("with --service: " + replaceUsage),
			opt.OpenFirewall.Define("with --service: " + openFirewallUsage),
		}, hostconfig.Flags()),
	}, cmdenv.NoArgs, agent)
}

func agent(env *cmdenv.Env, c *cli.Context) error {
	if err := checkOpenFirewall(c, opt.Service.Get(c)); err != nil {
		return err
	}
	if opt.Service.Get(c) {
		return installService(env, c)
	}

	// Load the configuration under supervision, so that errors reach the service manager's log.
	return service.Supervised(c.Context, env.Getenv, func(ctx context.Context, notify *service.Notifier) error {
		cfg, err := hostconfig.Load(env, c)
		if err != nil {
			return err
		}
		return runAgent(ctx, env, cfg, notify)
	})
}

// installService installs and starts the service of an enrolled host, or restarts it.
func installService(env *cmdenv.Env, c *cli.Context) error {
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}
	if _, _, err := enrollment.OpenDir(cfg.DataDir); err != nil {
		return err
	}
	if err := checkCopy(c.Context, env, cfg); err != nil {
		return err
	}

	plan, err := planService(env, c, cfg)
	if err != nil {
		return err
	}

	env.Sent = true
	env.IgnoreBrokenPipe()
	return startAfterEnroll(env, c, cfg, plan)
}

// runAgent runs the agent until ctx is done or the agent fails. If this machine is a clone of
// another host, the agent idles until an administrator resolves its identity. Exiting would
// only make the service manager restart it.
func runAgent(ctx context.Context, env *cmdenv.Env, cfg *config.Config, notify *service.Notifier) error {
	for {
		runErr := runHost(ctx, env, cfg, notify)
		if _, _, err := enrollment.OpenDir(cfg.DataDir); !enrollment.IsCopy(err) {
			return runErr
		}

		resolved, err := idleAsClone(ctx, env, cfg, notify, runErr)
		if !resolved {
			return err
		}
	}
}

// idleAsClone waits for "fleet join" to enroll this machine, or to give it the host's identity with
// --rejoin. runErr is why the agent stopped. If ctx ends first, it returns false without an error.
func idleAsClone(ctx context.Context, env *cmdenv.Env, cfg *config.Config, notify *service.Notifier, runErr error) (resolved bool, _ error) {
	log, _ := newLogger(env, cfg, notify.Events())
	log.Error("the agent is idle", "reason", runErr, "remedy", fleet.HintOf(runErr))
	logIfFailed := logNotifyError(log)
	logIfFailed(notify.Ready("idle: this machine is a copy of another host"))

	obstacle := runErr
	for enrollment.IsCopy(obstacle) || errors.Is(obstacle, enrollment.ErrNotEnrolled) {
		if !sleep.For(ctx, time.Second) {
			return false, nil
		}
		if hasWatchdog := notify.Interval() > 0; hasWatchdog {
			logIfFailed(notify.Alive())
		}
		_, _, obstacle = enrollment.OpenDir(cfg.DataDir)
	}
	return obstacle == nil, obstacle
}

// logNotifyError returns a function that logs a failed notification. The agent keeps running.
func logNotifyError(log *slog.Logger) func(error) {
	return func(err error) {
		if err != nil {
			log.Warn("failed to notify the service manager", "err", err)
		}
	}
}

// newNodeConfig translates the host configuration into the node's, and opens the cgroups.
func newNodeConfig(env *cmdenv.Env, cfg *config.Config, log *slog.Logger, levels *logging.Levels) (node.Config, error) {
	limits, err := cfg.Limits(process.TotalMemory())
	if err != nil {
		return node.Config{}, err
	}
	signers, err := cfg.UpgradeSigners()
	if err != nil {
		return node.Config{}, err
	}

	auditors, required, err := cfg.Auditors()
	if err != nil {
		return node.Config{}, err
	}
	policy := sessionbroker.Policy{Auditors: auditors, Required: required}
	policy.RemoteForwarding, policy.AgentForwarding = cfg.Forwarding()
	policy.Syslog, policy.SyslogSocket = cfg.Syslog()

	cgroups := process.OpenCgroups()
	return node.Config{
		DataDir:        cfg.DataDir,
		Listen:         cfg.Listen,
		Advertise:      cfg.Advertise,
		Socket:         cfg.Socket,
		Metrics:        cfg.Metrics,
		Version:        env.Version,
		Parameters:     cfg.ParametersAddress(),
		AskFrom:        cfg.AskFromHosts(),
		DiskBudget:     cfg.Budget(),
		AuditRetention: cfg.Retention(),
		Timing:         node.Timing{RaftMultiplier: cfg.Multiplier()},
		Logger:         log,
		Levels:         levels,
		Keeper:         func() (service.UpgradeManager, error) { return upgradeManager(env) },
		Signers:        signers,
		Sessions:       policy,
		Inventory:      cfg.InventoryDir(),
		Cgroups:        cgroups,
		Outlive:        env.HasKeeper && cgroups.Outlive(),
		Restart:        env.HasKeeper,
		Limits:         process.Limits{Tasks: limits.Processes, Memory: limits.Memory, CPU: limits.CPU},
		At:             failpoints(),
		Direct:         direct(),
		Settings:       cfg.Settings(),
		InhibitorWait:  cfg.InhibitorDelay(),
	}, nil
}

// AdjustAgent lets tests set what no configuration file can.
var AdjustAgent = func(*node.Config) {}

// runHost starts the node, and reports its state to the service manager until it stops.
func runHost(ctx context.Context, env *cmdenv.Env, cfg *config.Config, notify *service.Notifier) error {
	env.Sent = true
	log, levels := newLogger(env, cfg, notify.Events())
	logIfFailed := logNotifyError(log)

	// Until endStartup is called, the service manager's startup timeout keeps being extended.
	endStartup := sync.OnceFunc(notify.Starting(logIfFailed))
	defer endStartup()

	nodeConfig, err := newNodeConfig(env, cfg, log, levels)
	if err != nil {
		return err
	}
	AdjustAgent(&nodeConfig)
	n, err := node.New(nodeConfig)
	if err != nil {
		return err
	}

	if err := n.Start(ctx); err != nil {
		return errors.Join(err, stopNode(ctx, n, notify, log))
	}

	status := n.LocalStatus()
	log.Info("agent started", "version", env.Version, "commit", env.Commit,
		"fleet", status.FleetName, "node", n.ID(), "name", n.Name(), "role", status.Role,
		"data", cfg.DataDir, "listen", cfg.Listen, "addr", n.Address(), "socket", cfg.Socket,
		"containment", nodeConfig.Cgroups, "next", nextStep(cfg))
	if manager, err := env.Manager(); err == nil {
		if err := service.PreserveRuntimeDirectory(ctx, manager); err != nil {
			log.Warn("containers that mount the agent's sockets will lose them at its next restart", "err", err)
		}
	}
	endStartup()

	// Report readiness as soon as the agent is serving. Unreachable voters are no reason for the
	// service manager to restart it.
	logIfFailed(notify.Ready("waiting for a voter"))
	return superviseNode(ctx, n, status.FleetName, notify, log)
}

// superviseNode keeps the service manager informed about a started node, until the node fails or
// has to stop.
func superviseNode(ctx context.Context, n *node.Node, fleetName string, notify *service.Notifier, log *slog.Logger) error {
	logIfFailed := logNotifyError(log)

	var alive <-chan time.Time // nil without a watchdog
	if every := notify.Interval(); every > 0 {
		ticker := time.NewTicker(every)
		defer ticker.Stop()
		alive = ticker.C
	}
	trim := time.NewTicker(heap.TrimEvery)
	defer trim.Stop()

	ready := n.Ready()
	for {
		select {
		case <-ready:
			log.Info("agent ready", "node", n.ID())
			logIfFailed(notify.State("member of " + fleetName))
			ready = nil // report it only once
		case <-alive:
			// LocalStatus calls every component that could hang. If one does, the watchdog ping is missed
			// and the service manager kills the process, which logs all goroutine stacks.
			n.LocalStatus()
			logIfFailed(notify.Alive())
		case <-trim.C:
			heap.Trim()
		case <-n.Restart():
			log.Info("agent exiting to restart with the new binary", "node", n.ID())
			return stopNode(ctx, n, notify, log)
		case <-n.Done():
			return n.Err()
		case <-ctx.Done():
			log.Info("agent stopping", "node", n.ID())
			return stopNode(ctx, n, notify, log)
		}
	}
}

// stopNode shuts the node down gracefully, even if ctx is already done.
func stopNode(ctx context.Context, n *node.Node, notify *service.Notifier, log *slog.Logger) error {
	logIfFailed := logNotifyError(log)
	logIfFailed(notify.Stopping())

	stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return n.Stop(stopCtx)
}

// nextStep returns the command to suggest after the agent has started.
func nextStep(cfg *config.Config) string {
	if cfg.Socket == config.DefaultSocket {
		return "fleet status"
	}
	return "fleet status --socket " + cfg.Socket
}
