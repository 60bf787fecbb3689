package agentcmd

import (
	"fmt"
	"io"
	"path/filepath"
	"runtime"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/fleet"
	"fleet/node/operator/doctor"
	"fleet/node/system/config"
)

func debugBundle(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "bundle", Usage: "collect diagnostic data about this host",
		Description: `Write a tar.gz with versions, configuration, status, this host's node list,
trust.json, certificates, store sizes, recent logs, goroutines and system details. It
contains no keys, tokens, parameters, commands or output, but review it before you
share it. The agent need not be running.

Example:
  fleet debug bundle --file /tmp/host1.tar.gz

Exit codes: 0 success, 1 failed, 4 not root, 64 usage error`,
		Flags: []cli.Flag{
			opt.File.Define("write the bundle to a new `FILE` (default fleet-HOST-TIME.tar.gz)", "o"),
			hostconfig.Opt.Config.Define("host configuration `FILE`"),
			hostconfig.Opt.DataDir.Define("data directory `DIR` (default: from the configuration)"),
		},
	}, cmdenv.NoArgs, func(env *cmdenv.Env, c *cli.Context) error {
		b := doctor.Collect(c.Context, bundleOptions(env, c))

		host, err := env.Hostname()
		if err != nil || fleet.CheckNodeName(host) != nil {
			host = "host"
		}
		path := cmdenv.FirstOf(opt.File.Get(c), fmt.Sprintf("fleet-%s-%s.tar.gz", host, env.Now().UTC().Format("20060102T150405Z")))
		if err := writeFile(env, path, func(w io.Writer) error { return b.Write(w, env.Now()) }); err != nil {
			return err
		}

		for _, problem := range b.Missing {
			fmt.Fprintf(env.Err, "not included: %s\n", display.EscapeCell(problem))
		}
		return nil
	})
}

func bundleOptions(env *cmdenv.Env, c *cli.Context) doctor.BundleOptions {
	o := doctor.BundleOptions{
		Sources:     config.Sources{Getenv: env.Getenv, Flags: map[string]string{}},
		Credentials: env.CredentialDir(),
		Socket:      env.Getenv("FLEET_SOCKET"),
		Manager:     env.Manager,
		Version: versionResult{
			Version:  env.Version,
			Commit:   env.Commit,
			Go:       runtime.Version(),
			Platform: runtime.GOOS + "/" + runtime.GOARCH,
		},
	}

	o.Sources.File, _ = hostconfig.File(env, c) // without a working directory, there is no file to read
	if dir, err := filepath.Abs(hostconfig.Opt.DataDir.Get(c)); err == nil && hostconfig.Opt.DataDir.Get(c) != "" {
		o.Sources.Flags["data-dir"] = dir
	}
	return o
}
