package agentcmd

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/spec/nodeset"
)

// DebugCommand returns "fleet debug".
func DebugCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "debug", Category: cmdenv.CategoryHost, Usage: "debug this host's agent (root only); sign and verify files",
		Subcommands: []*cli.Command{debugBundle(env), debugLogLevel(env), debugProfile(env), signCommand(env), verifyCommand(env)},
	}
}

func debugLogLevel(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "log-level", Usage: "show or change the running agent's log level", ArgsUsage: "[LEVEL]",
		Description: `Set the log level, or show it if LEVEL is omitted. LEVEL is debug, info, warn, error,
or "default" for the configured level. The change is not saved: without --for, it
lasts until the agent exits.

Example:
  fleet debug log-level
  fleet debug log-level debug --for 10m
  fleet debug log-level debug --component gossip --for 1h
  fleet debug log-level default

Exit codes: 0 success, 1 request failed, 4 not root, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.For.Define("restore the configured level after `DURATION`, such as 10m; at most 24h"),
			opt.Component.Define("change only the component `NAME`, such as gossip, quorum, transport or runcmd"),
		}, cmdenv.OutputFlag(), cmdenv.SocketFlag()),
	}, cmdenv.OptionalArg, func(env *cmdenv.Env, c *cli.Context) error {
		if err := cmdenv.CheckForm(c); err != nil {
			return err
		}
		levels, err := applyLogLevel(env, c)
		if err != nil {
			return err
		}

		t := display.NewTable("COMPONENT", "LEVEL", "UNTIL")
		var names []string
		for _, l := range levels.Levels {
			t.Add(cmdenv.FirstOf(l.Component, "(all)"), l.Level, cmdenv.FirstOf(display.Date(l.Until), "the agent ends"))
			names = append(names, l.Level)
		}
		return env.Print(c, cmdenv.Result{Value: levels, Names: names, Table: t.Write})
	})
}

// applyLogLevel sets the level, if one is given, and returns the levels in effect.
func applyLogLevel(env *cmdenv.Env, c *cli.Context) (*fleet.LogLevels, error) {
	if !c.Args().Present() {
		if opt.For.IsSet(c) || opt.Component.IsSet(c) {
			return nil, cmdenv.Usagef("--for and --component require a LEVEL").WithHint("use debug, info, warn or error")
		}
		return env.Local(c).LogLevels(c.Context)
	}

	req := fleet.SetLogLevelRequest{Level: c.Args().First(), Component: opt.Component.Get(c)}
	d, err := opt.For.Duration(c)
	if err != nil {
		return nil, err
	}
	req.Seconds = d.Seconds()

	known := []string{"debug", "info", "warn", "error"}
	switch {
	case req.Level == "default" && (d > 0 || req.Component != ""):
		return nil, cmdenv.Usagef("\"default\" resets every component and has no time limit").WithHint("omit --for and --component")
	case req.Level == "default":
		req.Level = ""
	case !slices.Contains(known, req.Level):
		err := cmdenv.Usagef("invalid log level %q", req.Level)
		if s := nodeset.Nearest(known, req.Level); s != "" {
			return nil, err.WithHint("did you mean %s?", s)
		}
		return nil, err.WithHint("use debug, info, warn, error or default")
	case d > 24*time.Hour:
		return nil, cmdenv.Usagef("--for %s exceeds the maximum of 24h", opt.For.Get(c))
	}

	env.Sent = true
	return env.Local(c).SetLogLevel(c.Context, req)
}

// profiles maps each supported profile to its pprof endpoint.
var profiles = map[string]string{
	"cpu": "profile", "trace": "trace", "heap": "heap", "allocs": "allocs", "goroutine": "goroutine",
	"mutex": "mutex", "block": "block", "threads": "threadcreate",
}

func debugProfile(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "profile", Usage: "profile the running agent", ArgsUsage: "cpu|heap|allocs|goroutine|mutex|block|threads|trace",
		Description: `Write a profile for "go tool pprof" or "go tool trace". The agent serves profiles
only on its local socket, to root and to the user it runs as.

Example:
  fleet debug profile cpu --for 30s --file cpu.pprof

Exit codes: 0 success, 1 request failed, 4 not root, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.For.Define("`DURATION` of a cpu profile or trace (default 10s)"),
			opt.File.Define("write the profile to a new `FILE` (default: named after the profile, such as cpu.pprof)"),
		}, cmdenv.SocketFlag()),
	}, cmdenv.OneArg, func(env *cmdenv.Env, c *cli.Context) (err error) {
		kind := c.Args().First()
		name, ok := profiles[kind]
		if !ok {
			known := slices.Sorted(maps.Keys(profiles))
			return cmdenv.Usagef("unknown profile %q", kind).WithHint("use one of %s", strings.Join(known, ", "))
		}

		d, err := opt.For.Duration(c)
		if err != nil {
			return err
		}
		timed := kind == "cpu" || kind == "trace"
		switch {
		case d > 0 && !timed:
			return cmdenv.Usagef("--for applies only to cpu and trace")
		case d > 2*time.Minute:
			return cmdenv.Usagef("--for %s exceeds the maximum of 2m", opt.For.Get(c))
		case d == 0:
			d = 10 * time.Second
		}

		query := url.Values{}
		if timed {
			query.Set("seconds", fmt.Sprint(max(1, int(d.Seconds()))))
		}
		env.Sent = true
		return writeFile(env, cmdenv.FirstOf(opt.File.Get(c), kind+".pprof"), func(w io.Writer) error {
			return env.Local(c).Profile(c.Context, name, query.Encode(), w)
		})
	})
}

// writeFile creates a file readable only by its owner and prints its path. It leaves no
// partial file on error.
func writeFile(env *cmdenv.Env, path string, write func(io.Writer) error) (err error) {
	f, err := private.Create(path)
	if err != nil {
		if errors.Is(err, os.ErrExist) {
			return fleet.Errorf(fleet.Conflict, "%s already exists", path).WithHint("choose another name with --file FILE")
		}
		return fleet.Errorf(fleet.Invalid, "%w", err)
	}

	if err := errors.Join(write(f), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	fmt.Fprintln(env.Out, display.EscapeCell(path))
	return nil
}
