package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/devfleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/system/config"
	"fleet/node/system/process"
)

// AdjustDev lets tests turn off what they do not need in "fleet dev".
var AdjustDev = func(*devfleet.Options) {}

// forkerFrom is the fleet size at which "fleet dev" starts to use process.UseForker. With that
// many hosts in one process, their open files make forking slow.
const forkerFrom = 50

// DevCommand returns "fleet dev".
func DevCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "dev", Category: cmdenv.CategoryHost, Usage: "run a local test fleet in this terminal",
		Description: `Run real hosts, certificates and Raft in one process on loopback. When the fleet is
ready, source DIR/env to use it from a shell. DIR/auditor.key is the key for
"fleet session replay". Commands and sessions run as you, in your $HOME.

Ctrl-C stops the fleet and, unless you set --dir, deletes DIR.

Example:
  fleet dev --nodes 5 --quorum 3 --dir /tmp/dev

Exit codes: 0 stopped, 1 failed, 64 usage error`,
		Flags: []cli.Flag{
			opt.Nodes.Default(3).Define("run `N` hosts, 1 to 1000 (default 3)"),
			opt.Quorum.Define("make `N` hosts voters: 1, 3 or 5 (default 3, or 1 with fewer than 3 hosts)"),
			opt.Dir.Define("new `DIR` for all files (default: a temporary directory)"),
			hostconfig.Opt.LogLevel.Default("error").Define("debug, info, warn or error (default error)"),
		},
	}, cmdenv.NoArgs, dev)
}

func dev(env *cmdenv.Env, c *cli.Context) (err error) {
	voters := opt.Quorum.Get(c)
	if voters == 0 {
		voters = 3
		if opt.Nodes.Get(c) < 3 {
			voters = 1
		}
	}

	var level slog.Level
	if err := level.UnmarshalText([]byte(hostconfig.Opt.LogLevel.Get(c))); err != nil {
		return cmdenv.UnknownValue("--log-level", hostconfig.Opt.LogLevel.Get(c), "debug", "info", "warn", "error")
	}

	dir := opt.Dir.Get(c)
	if dir == "" {
		if dir, err = os.MkdirTemp("", "fleet-dev-"); err != nil {
			return fmt.Errorf("temporary directory: %w", err)
		}
		defer func() { err = errors.Join(err, rmtree.All(dir)) }()
	}
	// The paths in DIR/env must work from any directory.
	if dir, err = filepath.Abs(dir); err != nil {
		return fmt.Errorf("--dir: %w", err)
	}

	log, _ := newLogger(env, &config.Config{Log: config.Log{Level: level.String(), Format: "text"}}, nil)
	auditor, err := age.GenerateX25519Identity()
	if err != nil {
		return fmt.Errorf("generate the auditor key: %w", err)
	}

	if env.HasKeeper && opt.Nodes.Get(c) >= forkerFrom {
		stop, err := process.UseForker()
		if err != nil {
			return err
		}
		defer stop()
	}

	options := devfleet.Options{
		Dir:        dir,
		Nodes:      opt.Nodes.Get(c),
		Quorum:     voters,
		Version:    env.Version,
		Logger:     log,
		Home:       env.Home,
		Inventory:  true,
		Auditors:   []age.Recipient{auditor.Recipient()},
		Parameters: env.Getenv("FLEET_PARAMETERS"),
		Progress:   func(line string) { fmt.Fprintln(env.Err, line) },
	}
	AdjustDev(&options)
	f, err := devfleet.Start(c.Context, options)
	if err != nil {
		return err
	}
	serveErr := serveDev(env, c, f, dir, auditor, voters)

	stopCtx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), stopTimeout)
	defer cancel()
	return errors.Join(serveErr, f.Stop(stopCtx))
}

// serveDev writes the files that a user of the test fleet needs, prints how to use it, and waits for Ctrl-C.
func serveDev(env *cmdenv.Env, c *cli.Context, f *devfleet.Fleet, dir string, auditor *age.X25519Identity, voters int) error {
	envFile, err := f.WriteEnv()
	if err != nil {
		return err
	}
	if err := private.Replace(filepath.Join(dir, "auditor.key"), []byte(auditor.String()+"\n"), 0o600); err != nil {
		return fmt.Errorf("save the auditor key: %w", err)
	}

	fmt.Fprintf(env.Out, `%s, %s. In another terminal:

  . %s
  fleet status
  fleet run --all -- uname -sr

Ctrl-C here stops it.
`, display.Count(opt.Nodes.Get(c), "node"), display.Count(voters, "voter"), envFile)

	<-c.Context.Done()
	fmt.Fprintln(env.Err, "stopping")
	return nil
}
